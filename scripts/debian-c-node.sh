#!/usr/bin/env bash
# A node of the C dqlite of any release of Debian, for the tests and the benchmark to talk to:
#
#   scripts/debian-c-node.sh trixie /tmp/c-1.18 && PEERS_BIN=/tmp/c-1.18 npm test
#
# Leaves `dqlite-node` and `version` in that folder. Installs nothing and needs no root: the packages come from this machine's
# mirror, and are unpacked there, with their own C library, by which the program is loaded. The folder cannot be moved.
set -euo pipefail
if [ $# -ne 2 ]; then
  echo "usage: $0 RELEASE FOLDER    (bookworm has C dqlite 1.11.1, trixie 1.18.1, testing the newest)" >&2
  exit 2
fi
release=$1
mkdir -p "$2"
out=$(cd "$2" && pwd)
program=$(dirname "${BASH_SOURCE[0]}")/../bench/c/dqlite-node.c

# shellcheck disable=SC2016 # a field of apt's
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 2>/dev/null | sed -n 1p) || true
if [ -z "$mirror" ]; then
  echo "$0: apt knows no mirror of Debian: this needs a Debian on which apt-get update has run" >&2
  exit 1
fi

# An apt of its own, for which nothing is installed.
state=$(mktemp -d)
trap 'rm -rf "$state"' EXIT
mkdir -p "$state/lists/partial" "$state/archives/partial"
touch "$state/status"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $release main" >"$state/sources.list"
apt() {
  apt-get -qq -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=/dev/null -o Dir::State="$state" \
    -o Dir::State::status="$state/status" -o Dir::Cache="$state" -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=true \
    -o Acquire::Languages=none "$@"
}
apt update --error-on=any
apt install --download-only --no-install-recommends --yes libdqlite0 >/dev/null
(cd "$state/archives" && apt download libdqlite-dev)

root=$out/root
rm -rf "$root"
for package in "$state"/archives/*.deb; do dpkg-deb --extract "$package" "$root"; done
library=$(find "$root" -name libdqlite.so)
loader=$(find "$root" -type f -name 'ld-linux*.so.*')
# DT_RPATH, unlike DT_RUNPATH, holds for what the library needs, too.
"${CC:-cc}" -O2 -I "$root/usr/include" -o "$out/dqlite-node" "$program" "$library" \
  -Wl,--allow-shlib-undefined,--disable-new-dtags,-rpath,"${library%/*}:${loader%/*}",--dynamic-linker,"$loader"
dpkg-deb --field "$state"/archives/libdqlite0_*.deb Version | sed 's/[^0-9.].*//' >"$out/version"
echo "built $out/dqlite-node, of C dqlite $(cat "$out/version")"
