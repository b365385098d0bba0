#!/usr/bin/env bash
# Builds the guests that only tests use, and the examples in Python and TypeScript:
# build-guests.sh [rust|python|python_extras|javascript|typescript|forum|search|queues]...
# The default is the groups in GUEST_GROUPS, or all but the benchmarks' applications.
#
# They go to target/guests. A guest is built again only when its sources, the contract or the
# version of its compiler change. What a language needs is installed under target/. Exit code 75
# means that a registry cannot be reached.
set -euo pipefail

COMPONENTIZE_PY=0.26.0
WEBSOCKETS=17.4

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
out=$root/target/guests
mkdir -p "$out"
cd "$root"

# Runs an installer; its output is shown only if it fails.
install() {
  local log
  log=$(mktemp)
  if "$@" >"$log" 2>&1; then rm "$log"; return; fi
  cat "$log" >&2
  local unreachable='Failed to establish|NewConnectionError|NameResolution|ConnectTimeout|ProxyError|ENOTFOUND|EAI_AGAIN|ECONNREFUSED|ETIMEDOUT|ECONNRESET|network is unreachable'
  if grep -qiE "$unreachable" "$log"; then exit 75; fi
  exit 1
}

# fresh NAME VERSION FILE...: whether NAME.wasm was built from exactly these inputs.
fresh() {
  local name=$1 version=$2
  shift 2
  sum=$( (echo "$version"; find "$@" -type f -not -path '*/target/*' -not -path '*/__pycache__/*' -not -path '*/node_modules/*' -not -path '*/.*' -print0 | sort -z | xargs -0 sha256sum) | sha256sum)
  [ -f "$out/$name.wasm" ] && [ "$(cat "$out/.$name.sum" 2>/dev/null)" = "$sum" ]
}

# place NAME FILE: installs a component atomically.
place() {
  cp "$2" "$out/.$1.tmp" && mv "$out/.$1.tmp" "$out/$1.wasm"
  echo "== built target/guests/$1.wasm"
}

# keep NAME FILE: installs a component and records its inputs.
keep() {
  place "$1" "$2" && echo "$sum" >"$out/.$1.sum"
}

rust() {
  # Rebuild all or none: a guest's variants overwrite each other in Cargo's target folder.
  local last=clerk-migrates-slow
  if fresh "$last" "$(rustc --version)" wit guest-sdk/Cargo.toml guest-sdk/src tests/guests; then return; fi
  echo "== guests in Rust that only tests use"
  cargo_build ''
  for name in album badge clerk courier desk dice garden hostile liar planner relay shelf steps \
    stock teller tracker tracker_old traveller vault; do
    made "$name" "$name"
  done
  made polyglot polyglot-rust
  made parity parity-rust
  local others=(vault/stray parity/old {courier,desk,garden,planner,relay,steps,teller}/other)
  for variant in "${others[@]}" \
    clerk/{two,trap-key,trap-all,trap-init,loop,refuse,hoard,slow,slower,wrong,stray,rare,silent} \
    clerk/{schema,less,quirks} clerk/migrates{,-wrong,-one-way,-trap,-lossy,-loop,-slow}; do
    cargo_build "${others[*]} $variant"
    made "${variant%/*}" "${variant/\//-}"
  done
  echo "$sum" >"$out/.$last.sum"
}

# cargo_build FEATURES: selects the whole workspace, so that the SDK and its macros always have the
# same features and compile once.
cargo_build() {
  CARGO_TARGET_DIR=$root/target/test-guests cargo build --quiet --locked --release \
    --target wasm32-wasip2 --manifest-path tests/guests/Cargo.toml --workspace --features "$1"
}

# made NAME AS: installs Cargo's output as AS, unless it is already installed.
made() {
  local made=target/test-guests/wasm32-wasip2/release/$1.wasm
  cmp -s "$made" "$out/$2.wasm" || place "$2" "$made"
}

python() {
  with_python_sdk queue guests/queue
  with_python_sdk parity-python tests/conformance/guests/python-parity
  with_python_sdk secrets-python tests/conformance/guests/python-secrets
  python_tools
}

# Only slow tests use these. The checkout compiles pydantic-core, which takes minutes.
python_extras() {
  polyglot_python
  with_python_sdk checkout guests/checkout
}

# The SDK's linters, and the packages that generated clients and the checkout's native tests need.
python_tools() {
  local venv=$root/target/python-venv wanted
  wanted="$WEBSOCKETS $(cat {guests/checkout,guest-sdk/python}/pyproject.toml)"
  if [ "$(cat "$venv/tools.txt" 2>/dev/null)" = "$wanted" ]; then return; fi
  for project in guests/checkout guest-sdk/python; do
    rm -rf target/python-bindings
    (cd $project && install python3 "$root/guest-sdk/python/build.py" --venv "$venv" \
      --bindings "$root/target/python-bindings")
  done
  install "$venv/bin/pip" install --disable-pip-version-check "websockets==$WEBSOCKETS"
  echo "$wanted" >"$venv/tools.txt"
}

polyglot_python() {
  local venv=target/python-venv sources=tests/conformance/guests/python
  if fresh polyglot-python "$COMPONENTIZE_PY" wit "$sources"; then return; fi
  echo "== polyglot-python with componentize-py $COMPONENTIZE_PY"
  [ -x "$venv/bin/pip" ] || python3 -m venv "$venv"
  install "$venv/bin/pip" install --disable-pip-version-check "componentize-py==$COMPONENTIZE_PY"
  "$venv/bin/componentize-py" --quiet -d wit -w guest componentize -p "$sources" app \
    -o "$out/.polyglot-python.made"
  keep polyglot-python "$out/.polyglot-python.made" && rm "$out/.polyglot-python.made"
}

# with_python_sdk NAME PROJECT
with_python_sdk() {
  local made=$out/.$1.made
  if fresh "$1" "" wit guest-sdk/python "$2"; then return; fi
  echo "== $2 with the Python SDK"
  (cd "$2" && install python3 sdk/build.py --venv "$root/target/python-venv" --output "$made")
  keep "$1" "$made" && rm "$made"
}

typescript() {
  for project in guest-sdk/typescript guests/chat guests/board host/clients/typescript; do
    if cmp -s $project/package.json $project/node_modules/.installed; then continue; fi
    (cd $project && install npm install --no-audit --no-fund && cp package.json node_modules/.installed)
  done
  # The copies count as sources, so a change to the client rebuilds the page.
  (cd guests/board && node copy-client.js)
  (cd guests/chat && node ../board/copy-client.js)
  with_typescript_sdk chat guests/chat
  with_typescript_sdk board guests/board
  with_typescript_sdk parity-typescript tests/conformance/guests/typescript-parity
  with_typescript_sdk crypto-typescript tests/conformance/guests/typescript-crypto
  with_typescript_sdk secrets-typescript tests/conformance/guests/typescript-secrets
}

# with_typescript_sdk NAME PROJECT
with_typescript_sdk() {
  if fresh "$1" "" wit guest-sdk/typescript "$2"; then return; fi
  echo "== $2 with the TypeScript SDK"
  (cd "$2" && npm run --silent build)
  keep "$1" "$2/target/${1%-typescript}.wasm"
}

# The application of the benchmark `forum`. The Makefile builds the one in Rust.
forum() {
  build forum_in_typescript
  build python
  with_python_sdk forum-python host/benches/forum/python
}

forum_in_typescript() {
  build typescript
  with_typescript_sdk forum-typescript host/benches/forum/typescript
}

# The application of the benchmark `search`.
search() {
  build typescript
  with_typescript_sdk search-typescript host/benches/search/typescript
}

# The application of the benchmark `queues`.
queues() {
  build typescript
  with_typescript_sdk jobs-typescript host/benches/queues/typescript
}

javascript() {
  local packages=target/js sources=tests/conformance/guests/javascript
  if fresh polyglot-js npm wit "$sources"; then return; fi
  echo "== polyglot-js with componentize-js"
  mkdir -p "$packages"
  cp "$sources/package.json" "$packages/"
  install npm install --prefix "$packages" --no-audit --no-fund --no-package-lock
  cp "$sources/build.mjs" "$packages/build.mjs"
  node "$packages/build.mjs" "$root/$sources/app.js" "$root/wit" "$out/.polyglot-js.made"
  keep polyglot-js "$out/.polyglot-js.made" && rm "$out/.polyglot-js.made"
}

build() (
  # Build under a lock, because several tests may need the same guest or tools.
  exec 9>"$out/.${1%_extras}.lock"
  if command -v flock >/dev/null; then flock 9; fi
  "$1"
)

if [ $# -gt 0 ]; then
  for language in "$@"; do build "$language"; done
  exit
fi
for language in ${GUEST_GROUPS:-rust python python_extras javascript typescript}; do
  # `set -e` is disabled inside a condition, so check the exit code explicitly.
  code=0
  "$0" "$language" || code=$?
  if [ "$code" = 75 ] && [ "$language" != rust ]; then
    echo "*** SKIPPED: the registry for $language cannot be reached; its tests will check nothing ***" >&2
  elif [ "$code" != 0 ]; then
    exit "$code"
  fi
done
