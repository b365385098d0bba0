#!/usr/bin/env bash
# Takes promtool out of Debian's package. Installing the package would start a Prometheus server.
set -euo pipefail

command -v promtool >/dev/null && exit 0

root=()
[ "$(id -u)" = 0 ] || root=(sudo -n)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

echo "== installing promtool"
"${root[@]}" apt-get -qq update
# It has a package of its own since Debian 13.
apt-get -qq download promtool 2>/dev/null || apt-get -qq download prometheus
dpkg-deb --extract ./*.deb .
"${root[@]}" install usr/bin/promtool "${1:-/usr/local/bin}/promtool"
