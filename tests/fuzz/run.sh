#!/usr/bin/env bash
# Runs the named fuzz targets, or all of them, for FUZZ_SECONDS each. Corpora and failing inputs
# stay in target/fuzz. To repeat a failure, pass its file to the program that `Running` names.
set -euo pipefail
cd "$(dirname "$0")/../.."

out=$PWD/target/fuzz
export PATH=$out/tools/bin:$PATH
command -v cargo-fuzz >/dev/null || cargo install cargo-fuzz@0.13.2 --locked --debug --root "$out/tools"

# The host's dependencies keep their locked versions.
cp Cargo.lock tests/fuzz/Cargo.lock
flags=(--fuzz-dir tests/fuzz --sanitizer none --target-dir "$out")
cargo fuzz build "${flags[@]}"

[ $# -gt 0 ] || set -- tests/fuzz/targets/*.rs
for target in "$@"; do
  target=$(basename "$target" .rs)
  echo "== $target"
  export FUZZ_CORPUS=$out/corpus/$target
  mkdir -p "$FUZZ_CORPUS" "$out/failures"
  cargo fuzz run "${flags[@]}" "$target" "$FUZZ_CORPUS" -- \
    -max_total_time="${FUZZ_SECONDS:-600}" -max_len=4096 -timeout=60 -verbosity=0 \
    -print_funcs=0 -print_final_stats=1 -artifact_prefix="$out/failures/$target-"
done
