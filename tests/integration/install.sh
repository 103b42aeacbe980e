#!/bin/sh
# Install the system packages that the integration tests need, without starting any service.
set -eu

if [ "$(uname)" != Linux ] || [ "$(id -u)" != 0 ]; then
    echo "The integration tests create network namespaces. Run them as root on Linux." >&2
    exit 2
fi

if ! command -v micromamba >/dev/null; then
    echo "Install micromamba first. The tests get Python and SeaweedFS from conda-forge." >&2
    exit 2
fi

# Debian does not package SeaweedFS, the S3 server.
if ! command -v weed >/dev/null && [ ! -x build/seaweedfs/bin/weed ]; then
    micromamba create -y -q -p "$PWD/build/seaweedfs" -c conda-forge seaweedfs
fi

missing=
for entry in ip:iproute2 curl:curl nft:nftables tinyproxy:tinyproxy-bin microsocks:microsocks \
    debootstrap:debootstrap systemd-nspawn:systemd-container ssh:openssh-client \
    podman:podman buildah:buildah runc:runc catatonit:catatonit \
    slurmctld:slurmctld slurmd:slurmd sbatch:slurm-client munged:munge \
    prometheus:prometheus nginx:nginx-light pg_ctlcluster:postgresql; do
    command -v "${entry%:*}" >/dev/null || missing="$missing ${entry#*:}"
done
[ -n "$missing" ] || exit 0

if ! command -v apt-get >/dev/null; then
    echo "Install the equivalents of these Debian packages first:$missing" >&2
    exit 2
fi
apt-get update -qq

# The prometheus package starts and enables a service. Forbid the start during the installation,
# unless this machine has its own policy, and disable the service afterwards.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
    trap 'rm -f "$policy"' EXIT
    trap 'exit 1' INT TERM
    printf '#!/bin/sh\nexit 101\n' > "$policy"
    chmod +x "$policy"
fi
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing
case "$missing" in
    *prometheus*) update-rc.d prometheus disable ;;
esac
case "$missing" in
    *podman*) systemctl --quiet disable podman.socket podman.service podman-restart.service \
        podman-auto-update.service podman-auto-update.timer || true ;;
esac
for service in munge slurmctld slurmd nginx postgresql; do
    case "$missing" in
        *"$service"*) systemctl --quiet disable "$service" || true ;;
    esac
done
