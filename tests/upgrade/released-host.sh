#!/usr/bin/env bash
# Prints the path of a released host, and builds it from the git history if it is not cached:
# released-host.sh VERSION. Its sources stay beside it, in `source`.
# RELEASED_HOST_0_1_1 and so on name a ready binary to use instead. RELEASED_HOST is that of 0.1.0.
set -euo pipefail

version=${1:-0.1.0}
case $version in
  0.1.0) commit=84e7abe ready=${RELEASED_HOST_0_1_0:-${RELEASED_HOST:-}} ;;
  0.1.1) commit=2d2e99f ready=${RELEASED_HOST_0_1_1:-} ;;
  0.1.2) commit=24d5276e ready=${RELEASED_HOST_0_1_2:-} ;;
  0.1.3) commit=366f3816 ready=${RELEASED_HOST_0_1_3:-} ;;
  *) echo "there is no release $version" >&2 && exit 2 ;;
esac

if [ -n "$ready" ]; then
  realpath -e "$ready"
  exit
fi

cd "$(dirname "$0")/../.."
released=$PWD/target/released
cache=$released/$commit

build() {
  if ! git cat-file -e "$commit^{commit}"; then
    echo "commit $commit is not in this clone; run 'git fetch --unshallow' or name a binary"
    exit 1
  fi
  echo "== building host $version ($commit)"
  mkdir -p "$cache/source/target/guests"
  # With fresh times, since the releases share a target directory.
  git archive "$commit" | tar -xm -C "$cache/source"
  cd "$cache/source"
  local cargo=("${CARGO:-cargo}" build --locked --target-dir "$released/target")

  if [ "$version" = 0.1.0 ]; then
    # Its built-in guests, compiled with Rust 1.95. Those from Rust 1.100 import a function of
    # WASI's clocks that this release refuses.
    tar -xmzf "$released/../../tests/upgrade/guests-0.1.0.tar.gz" -C target/guests
  fi
  # Usually only the guests' compiler is worth optimising. But a node repeats the last step of a
  # handoff until it takes less than a second, and on a busy machine the first two releases are too
  # slow for that unless they are optimised.
  local opt=0
  case $version in 0.1.0 | 0.1.1) opt=1 ;; esac
  for setting in "opt-level=$opt" debug=false package.{cranelift-codegen,regalloc2}.opt-level=1; do
    cargo+=(--config "profile.release.$setting")
  done
  "${cargo[@]}" --release -p host --bin host
  cp "$released/target/release/host" "$cache/host"
}

if [ ! -x "$cache/host" ]; then build >&2; fi
echo "$cache/host"
