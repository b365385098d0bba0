#!/usr/bin/env bash
# A RUSTC_WRAPPER that compiles the unit tests of some large crates without optimisation, which
# would take far longer than those tests run. A Cargo profile cannot tell them from the library.
crates='vnode|vnode_(cluster|handoff|protocol|replica|runtime|wasm)'
if [[ " $* " == *" --test "* && ${CARGO_CRATE_NAME:-} =~ ^($crates)$ ]]; then
  exec "$@" -C opt-level=0
fi
exec "$@"
