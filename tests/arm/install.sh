#!/bin/bash
# install.sh DIR PYTHON: unpack an emulated aarch64 Python and ringrift's dependencies into DIR.
# Run it from the repository root. It needs no root privileges and installs no system package.
set -euo pipefail
python=$2

fail() {
    echo "$*" >&2
    exit 2
}

[ "$(uname -m)" = x86_64 ] || fail "ARM emulation needs an x86-64 host. On ARM, run make check."
grep -qsx ID=debian /etc/os-release ||
    fail "ARM emulation uses Debian's packages. Run it in a Debian 12 container."
command -v micromamba > /dev/null || fail "Install micromamba, to get Python for ARM from conda-forge."
version=$("$python" -c 'import sys; print(*sys.version_info[:2], sep=".")')
mkdir -p "$1"
dir=$(realpath "$1")
root=$dir/root

# A private package database makes apt download every dependency, whatever the host has installed.
mkdir -p "$dir"/apt/{lists,archives}/partial "$root/proc"
: > "$dir/apt/status"
apt=(apt-get -qq -o "Dir::State=$dir/apt" -o "Dir::State::status=$dir/apt/status"
    -o "Dir::Cache=$dir/apt" -o APT::Architecture=arm64 -o "APT::Architectures=arm64,amd64")
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends libstdc++6 libgomp1
(cd "$dir/apt/archives" && "${apt[@]}" download qemu-user-static:amd64)
for package in "$dir"/apt/archives/*.deb; do
    dpkg -x "$package" "$root"
done

micromamba create --yes --quiet --platform linux-aarch64 --channel conda-forge \
    --prefix "$dir/env" "python=$version" --no-pyc

# Unlike pip, uv evaluates environment markers for the target platform.
"$python" -m pip install --quiet --disable-pip-version-check --upgrade --target "$dir/uv" uv
site=$dir/env/lib/python$version/site-packages
"$dir/uv/bin/uv" pip install --quiet --python "$python" --target "$site" --only-binary :all: \
    --python-platform aarch64-manylinux_2_35 -c constraints.txt -r pyproject.toml

# QEMU looks for files below $root first, so LLVM detects a Neoverse V2, the CPU of a GH200.
cat > "$root/proc/cpuinfo" << END
processor	: 0
Features	: fp asimd aes pmull sha1 sha2 crc32 atomics fphp asimdhp asimddp sve sve2 i8mm bf16
CPU implementer	: 0x41
CPU architecture: 8
CPU variant	: 0x0
CPU part	: 0xd4f
CPU revision	: 0

END

cat > "$dir/python" << END
#!/bin/sh
unset OPENBLAS_CORETYPE
exec "$root/usr/bin/qemu-aarch64-static" -L "$root" -cpu max,sve128=on,sme=off,pauth=off \\
    "$dir/env/bin/python$version" "\$@"
END
chmod +x "$dir/python"
