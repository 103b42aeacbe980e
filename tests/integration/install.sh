#!/bin/sh
# Install the system packages that the integration tests need. None of them starts a service.
set -eu

if [ "$(uname)" != Linux ] || [ "$(id -u)" != 0 ]; then
    echo "The integration tests create network namespaces. Run them as root on Linux." >&2
    exit 2
fi

missing=
for entry in ip:iproute2 nft:nftables tinyproxy:tinyproxy-bin microsocks:microsocks; do
    command -v "${entry%:*}" >/dev/null || missing="$missing ${entry#*:}"
done
[ -n "$missing" ] || exit 0

if ! command -v apt-get >/dev/null; then
    echo "Install the equivalents of these Debian packages first:$missing" >&2
    exit 2
fi
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing
