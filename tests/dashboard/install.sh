#!/usr/bin/env bash
# Installs the packages of package.json in node_modules, unless these versions are there.
set -euo pipefail
cd "$(dirname "$0")"
mkdir -p ../../target
# Several tests may ask at once.
exec 9>../../target/.dashboard.lock
if command -v flock >/dev/null; then flock 9; fi

cmp -s package.json node_modules/.installed && exit 0
echo "== installing the dashboard's test tools"
npm install --include dev --loglevel error --no-audit --no-fund --no-package-lock --ignore-scripts
cp package.json node_modules/.installed
