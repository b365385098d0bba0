#!/usr/bin/env bash
# Measures the counter that `host new` writes in each language: memory and throughput. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: languages.sh [-n REQUESTS] [-b HOST_BINARY] [COMPONENT...]
  -n  requests of each run, 200000 without it
  -b  the node's binary, target/dist/host without it
Components must have INCR and COUNT. Without any, it builds the counter of each language.
USAGE
}

requests=200000 host=$PWD/target/dist/host
while getopts n:b:h option; do
    case $option in
        n) requests=$OPTARG ;;
        b) host=$(realpath "$OPTARG") ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
shift $((OPTIND - 1))
. host/benches/lib.sh
need redis-benchmark redis-cli awk
need_host

# build LANGUAGE FLAG...
build() {
    (cd "$work" && "$host" new "$1" --lang "$@" && "$host" build "$1") >"$work/build.log" 2>&1 ||
        { cat "$work/build.log" >&2; fail "the counter in $1 does not build"; }
}

# rate PIPELINE COMMAND...: commands per second on 100 000 random keys.
rate() {
    local pipeline=$1
    shift
    redis-benchmark -p "$node_port" -n "$requests" -c 50 -r 100000 -P "$pipeline" --csv "$@" 2>/dev/null |
        awk -F'"' 'NR == 2 { printf "%d", $4 }'
}

# mebibytes FIELD: Rss counts a page once for each instance that shares it, and Pss once in all.
mebibytes() {
    awk -v field="$1:" '$1 == field { printf "%d", $2 / 1024 }' "/proc/$node_pid/smaps_rollup"
}

if [ $# = 0 ]; then
    build rust --template counter
    build python
    build typescript
    set -- "$work"/rust/target/wasm32-wasip2/release/rust.wasm "$work"/*/target/*.wasm
fi

machine
row='%-16s %8s %8s %10s %10s %10s %10s\n'
# shellcheck disable=SC2059
printf "$row" guest 'PSS MiB' 'RSS MiB' INCR COUNT 'INCR P16' 'COUNT P16'
for file in "$@"; do
    name=$(basename "$file" .wasm)
    # The second start finds the compiled guest, so that the compiler's memory is not counted.
    start_node "node-$name" --vnode "$file"
    stop "$node_pid"
    start_node "node-$name" --vnode "$file"
    [ "$(redis-cli -p "$node_port" INCR first)" = 1 ] || fail "$file does not count"
    rates=()
    for pipeline in 1 16; do
        for command in INCR COUNT; do
            rates+=("$(rate "$pipeline" "$command" key:__rand_int__)")
        done
    done
    # shellcheck disable=SC2059
    printf "$row" "$name" "$(mebibytes Pss)" "$(mebibytes Rss)" "${rates[@]}"
    stop "$node_pid"
done
