#!/bin/sh
# Form a cluster from the pods of the kustomize base, and give the workers a new join token.
# Run it again to resume, to admit a voter with an empty volume, or to renew the token.
set -eu

if [ $# != 2 ]; then
    echo "Usage: $0 NAMESPACE ROOT_KEY_FILE" >&2
    echo "The first run writes the cluster's root key to that file. Later runs read it." >&2
    exit 2
fi
namespace=$1
root_key=$2
timeout_s=${BOOTSTRAP_TIMEOUT_S:-600}
umask 077

fail() {
    printf '%s\n' "$1" >&2
    exit "$2"
}

# run_in POD CONTAINER COMMAND...
run_in() {
    target=$1 container=$2
    shift 2
    kubectl --namespace "$namespace" exec "$target" --container "$container" -- "$@"
}

# Secrets travel on standard input, never in arguments. send_to POD COMMAND...
send_to() {
    target=$1
    shift
    kubectl --namespace "$namespace" exec --stdin "$target" --container bootstrap -- "$@"
}

# wait_until DESCRIPTION COMMAND...
wait_until() {
    description=$1
    shift
    deadline=$(($(date +%s) + timeout_s))
    until error=$("$@" 2>&1); do
        [ "$(date +%s)" -lt "$deadline" ] ||
            fail "Timed out waiting until $description. Check the pods, then run this again. $error" 1
        sleep 2
    done
}

is_member() { run_in "$1" voter true; }
is_empty() { run_in "$1" bootstrap test ! -e /data/bootstrapped; }
has_started() { is_member "$1" || is_empty "$1"; }
is_ready() {
    run_in "$1" voter python -c \
        'import urllib.request; urllib.request.urlopen("http://localhost:8771/ready", timeout=5)'
}

# Let a pod leave its init container, and wait until its node has a quorum.
release() {
    run_in "$1" bootstrap sh -c 'rm -f /tmp/root.pem && touch /data/bootstrapped'
    wait_until "$1 is ready" is_ready "$1"
}

create_cluster() {
    # The key is still there if the previous run was interrupted after `init`.
    if ! run_in "$1" bootstrap test -e /tmp/root.pem 2>/dev/null; then
        [ ! -e "$root_key" ] || fail "$root_key exists, but no voter belongs to a cluster. To \
create a new cluster, choose another file. To restore one, see docs/guides/backup.md." 2
        run_in "$1" bootstrap ringrift init --profile voter --root /tmp/root.pem >/dev/null
    fi
    key=$(run_in "$1" bootstrap cat /tmp/root.pem)
    [ ! -e "$root_key" ] || [ "$(cat -- "$root_key")" = "$key" ] ||
        fail "$root_key holds another key. Choose another file." 2
    printf '%s\n' "$key" >"$root_key"
    release "$1"
    echo "$1 created the cluster. Keep $root_key safe: it is the only copy of the root key."
}

# admit_voter POD MEMBER
admit_voter() {
    [ -r "$root_key" ] || fail "Cannot read $root_key. Adding a voter needs the root key." 2
    token=$(run_in "$2" voter ringrift token create --role voter)
    printf '%s\n' "$token" | send_to "$1" ringrift join --profile voter --join-file - >/dev/null
    send_to "$1" sh -c 'umask 077 && cat >/tmp/root.pem' <"$root_key"
    run_in "$1" bootstrap ringrift operator authority --root /tmp/root.pem >/dev/null
    release "$1"
    echo "$1 joined as a voter that can sign certificates."
}

replicas=$(kubectl --namespace "$namespace" get statefulset ringrift-voter \
    --output 'jsonpath={.spec.replicas}')
[ "$replicas" -gt 0 ] || fail "The StatefulSet ringrift-voter has no replicas. Scale it to 3." 2
member='' empty=''
for ordinal in $(seq 0 $((replicas - 1))); do
    pod=ringrift-voter-$ordinal
    wait_until "$pod has started" has_started "$pod"
    if is_empty "$pod" 2>/dev/null; then
        empty="$empty $pod"
    else
        member=$pod
    fi
done

[ -z "$member" ] || wait_until "$member is ready" is_ready "$member"
for pod in $empty; do
    if [ -z "$member" ]; then
        create_cluster "$pod"
        member=$pod
    else
        admit_voter "$pod" "$member"
    fi
done

# A token lists only the current voters, so wait until every pod has been promoted.
has_all_voters() {
    run_in "$member" voter python -c '
import json, sys, urllib.request
members = json.load(urllib.request.urlopen("http://localhost:8770/status", timeout=5))["members"]
sys.exit(sum(member["votes"] for member in members) < int(sys.argv[1]))' "$replicas"
}
wait_until "the cluster has $replicas voters" has_all_voters

token=$(run_in "$member" voter ringrift token create --reusable --ephemeral --lifetime 30d)
secret=$(printf '%s\n' "$token" | kubectl --namespace "$namespace" create secret generic \
    ringrift-worker-token --from-file=token=/dev/stdin --dry-run=client --output yaml)
printf '%s\n' "$secret" | kubectl --namespace "$namespace" apply --server-side --filename -
echo "The cluster has $replicas voters. Run this again within 30 days to renew the workers' token."
