#!/usr/bin/env bash
# Builds the guests in python-*/, and tests them and guests/checkout on nodes of target/debug/host.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
"$root/tests/conformance/build-guests.sh" python python_extras

# check NAME FOLDER COMPONENT
check() {
  local venv=$root/target/libraries/$1-venv
  cd "$root/tests/libraries/$2"
  python3 sdk/build.py --venv "$venv" --output "$root/target/guests/$3.wasm"
  "$venv/bin/pytest" --quiet -p no:cacheprovider
}

check guest python-guest libraries-python
check web python-web libraries-python-web
# These are two guests because all of their packages do not fit into one component.
# The first one fits only with cached bytecode, and its first build must succeed without that cache.
empty_cache=$root/target/libraries/empty-cache
rm -rf "$empty_cache"
XDG_CACHE_HOME=$empty_cache check texts python-packages/texts libraries-python-texts
check tools python-packages/tools libraries-python-tools
check clients python-clients libraries-python-clients
