#!/usr/bin/env bash
# Builds the guest in python-guest/, and tests it and guests/checkout on nodes of target/debug/host.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
venv=$root/target/libraries/guest-venv
"$root/tests/conformance/build-guests.sh" python python_extras
cd "$root/tests/libraries/python-guest"
python3 sdk/build.py --venv "$venv" --output "$root/target/guests/libraries-python.wasm"
"$venv/bin/pytest" --quiet -p no:cacheprovider
