#!/usr/bin/env bash
# The RUSTC_WRAPPER of `make compile`. It saves time in two ways that a Cargo profile cannot:
# - Most tests are not optimised, because that would take far longer than they run.
# - With CLIPPY_IN_BUILD set, Clippy checks our crates against the dependencies of this build.
#   `cargo clippy` would analyse every dependency and test a second time.
set -euo pipefail
root=${0%/tests/*} rustc=$1
shift
[[ ${CARGO_MANIFEST_DIR:-} =~ ^"$root"/(host|guest|tests) ]] || exec "$rustc" "$@"
# Build scripts also call the compiler, to query it.
[[ " $* " == *" --emit="* ]] || exec "$rustc" "$@"

if [[ " $* " == *" --test "* ]]; then
  # These run long enough to be worth optimising.
  [[ $CARGO_CRATE_NAME =~ ^(laws|sim|vnode_ring|vnode_store)$ ]] || set -- "$@" -C opt-level=0
  [ -z "${CLIPPY_IN_BUILD:-}" ] || exec clippy-driver "$@" -D warnings
fi
"$rustc" "$@"
[ -n "${CLIPPY_IN_BUILD:-}" ] || exit 0

# Clippy generates slower code than rustc, so libraries and programs get a separate pass.
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
flags=(--emit=metadata --out-dir "$scratch")
while [ $# -gt 0 ]; do
  case "$1 ${2:-}" in
    '--out-dir '* | '-C incremental='*) shift ;;
    --emit=* | --json=* | --force-warn=unused_crate_dependencies*) ;;
    *) flags+=("$1") ;;
  esac
  shift
done
clippy-driver "${flags[@]}" -D warnings
