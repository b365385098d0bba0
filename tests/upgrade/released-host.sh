#!/usr/bin/env bash
# Prints the path of the last released host, and builds it from the git history if it is not cached.
# RELEASED_HOST names a ready binary to use instead.
set -euo pipefail

commit=84e7abe

if [ -n "${RELEASED_HOST:-}" ]; then
  realpath -e "$RELEASED_HOST"
  exit
fi

# Cargo runs in the repository's root: the same flags let it reuse the compiled dependencies.
cd "$(dirname "$0")/../.."
cache=$PWD/target/released/$commit
source=$cache/source

build() {
  if ! git cat-file -e "$commit^{commit}"; then
    echo "commit $commit is not in this clone; run 'git fetch --unshallow' or set RELEASED_HOST"
    exit 1
  fi
  echo "== building the released host ($commit)"
  mkdir -p "$source/target/guests"
  git archive "$commit" | tar -x -C "$source"
  local cargo=("${CARGO:-cargo}" build --locked --manifest-path "$source/Cargo.toml"
    --target-dir "$source/target")

  "${cargo[@]}" --profile guest --target wasm32-wasip2 -p kv -p ping -p counter
  cp "$source"/target/wasm32-wasip2/guest/*.wasm "$source/target/guests"

  # Cargo names artifacts by their settings, not by the checkout. No other build uses these, so the
  # released crates do not replace the current ones in the shared build directory.
  for crate in host vnode-cluster vnode-ring; do
    for setting in opt-level=0 debug=false codegen-units=17; do
      cargo+=(--config "profile.release.package.$crate.$setting")
    done
  done
  CARGO_BUILD_BUILD_DIR=$PWD/target "${cargo[@]}" --release --workspace --bin host
  mv "$source/target/release/host" "$cache/host"
  rm -r "$source"
}

if [ ! -x "$cache/host" ]; then build >&2; fi
echo "$cache/host"
