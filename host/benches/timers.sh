#!/usr/bin/env bash
# Measures the cost of pending timers, their lateness, and the rate of messages. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: timers.sh [-n TIMERS] [-b HOST_BINARY]
  -n  pending timers, 1000000 without it
  -b  the node's binary, target/dist/host without it
USAGE
}

timers=1000000 host=$PWD/target/dist/host
while getopts n:b:h option; do
    case $option in
        n) timers=$OPTARG ;;
        b) host=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
need redis-benchmark redis-cli curl awk
need_host
tests/conformance/build-guests.sh rust >/dev/null || fail "the courier guest does not build"

now_ms() { date +%s%3N; }

# Runs the commands on standard input.
run() {
    redis-cli -p "$node_port" | grep -v '^OK$' && fail "a command was refused"
}

# await KIND COUNT: until the node has so many tasks of that kind.
await() {
    local line="vnode_tasks_pending{service=\"courier\",kind=\"$1\"} $2"
    until curl -s "$node_http/metrics" | grep -Fx "$line" >/dev/null; do sleep 0.1; done
}

# The node's share of a core over 20 s, and its memory.
idle() {
    ticks() { awk '{ print $14 + $15 }' "/proc/$node_pid/stat"; }
    sleep 20
    local before
    before=$(ticks)
    sleep 20
    awk -v ticks=$(($(ticks) - before)) -v hz="$(getconf CLK_TCK)" \
        '$1 == "VmRSS:" { printf "%.2f %% of a core, %d MiB\n", ticks * 5 / hz, $2 / 1024 }' \
        "/proc/$node_pid/status"
}

machine
start_node timers --vnode target/guests/courier.wasm
await timer 0
echo "no timers: $(idle)"
seq $((timers / 1000)) | sed "s/.*/MANY idle& 0 1000 $(($(now_ms) + 86400000))/" | run
await timer "$timers"
echo "$timers pending timers: $(idle)"

# 100 tags with 100 timers each: one is due every millisecond, for 10 s.
first=$(($(now_ms) + 3000))
seq 0 99 | awk -v first="$first" '{ printf "MANY due%d 0 100 %.0f\n", $1, first + $1 * 100 }' | run
await timer "$timers"
seq 0 99 | sed 's/^/NOTES due/' | redis-cli -p "$node_port" | tr ';' '\n' | grep . | sort -n |
    awk '{ v[NR] = $1 } END { printf "lateness of %d: p50 %d ms, p99 %d ms, max %d ms\n",
        NR, v[int(NR / 2)], v[int(NR * 0.99)], v[NR] }'

begun=$(now_ms)
redis-benchmark -p "$node_port" -n 20000 -c 50 -r 1000 -q SEND __rand_int__ __rand_int__ >/dev/null 2>&1
await message 0
echo "messages sent and delivered: $((20000 * 1000 / ($(now_ms) - begun))) a second"

stop "$node_pid"
begun=$(now_ms)
start_node timers --vnode target/guests/courier.wasm
await timer "$timers"
echo "restart until all timers are indexed: $(($(now_ms) - begun)) ms"
