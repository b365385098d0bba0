#!/usr/bin/env bash
# Installs the libraries of these scenarios in target/libraries, unless these versions are there.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
out=$(cd "$here/../.." && pwd)/target/libraries
mkdir -p "$out"
# Several tests may ask at once.
exec 9>"$out/.lock"
if command -v flock >/dev/null; then flock 9; fi

sum=$(cat "$here/install.sh" "$here/requirements.txt" "$here/package.json" | sha256sum)
[ "$(cat "$out/.sum" 2>/dev/null)" != "$sum" ] || exit 0

echo "== installing Python and Node libraries in target/libraries"
python3 -m venv --clear "$out/venv"
"$out/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile \
  --requirement "$here/requirements.txt"
# The last redis-py that resends a whole pipeline after CLUSTERDOWN. Tests select it by PYTHONPATH.
rm -rf "$out/redis-py-8.1"
"$out/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile \
  --target "$out/redis-py-8.1" redis==8.1.0
cp "$here/package.json" "$out/"
npm install --prefix "$out" --loglevel error --no-audit --no-fund --no-package-lock --ignore-scripts
echo "$sum" >"$out/.sum"
