#!/usr/bin/env bash
# profile.sh PID [SECONDS] >graph.svg: draws a flame graph of a running node. See README.md.
set -euo pipefail
pid=${1:?usage: profile.sh PID [SECONDS] >graph.svg} seconds=${2:-4}

fail() {
    echo "profile.sh: $*" >&2
    exit 1
}
command -v perf >/dev/null || fail "perf is missing; install Debian's linux-perf"
command -v inferno-flamegraph >/dev/null || fail "inferno is missing; run 'cargo install inferno'"

samples=$(mktemp)
trap 'rm -f "$samples" "$samples.old"' EXIT
perf record -q -F 499 --call-graph dwarf,16384 -p "$pid" -o "$samples" -- sleep "$seconds"

# Executors count as one thread, guests have no symbols, and how a thread starts is left out.
starts='clone3|start_thread|[^;]*thread_start|[^;]*call_once[^;]*|[^;]*begin_short_backtrace'
perf script -i "$samples" --no-inline | inferno-collapse-perf |
    sed -E 's/^data-[0-9]+/data/; s/\[perf-[0-9]+\.map\]/guest/g; s/(;guest)+/;guest/g' |
    sed -E "s/\[unknown\]/cut off/g; s/(;($starts))+;/;/g" |
    inferno-flamegraph --colors rust --minwidth 0.3 --width 1400
