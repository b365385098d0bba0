#!/usr/bin/env bash
# Measures range reads in a small and a large tag, and the handoff of the large one. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: ranges.sh [-n ROWS] [-b HOST_BINARY]
  -n  rows of the large tag, 1000000 without it
  -b  the node's binary, target/dist/host without it
USAGE
}

rows=1000000 host=$PWD/target/dist/host
while getopts n:b:h option; do
    case $option in
        n) rows=$OPTARG ;;
        b) host=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
need redis-benchmark redis-cli awk
need_host
tests/conformance/build-guests.sh rust >/dev/null || fail "the shelf guest does not build"

# fill TAG ROWS
fill() {
    seq 0 1000 $(($2 - 1)) | awk -v tag="$1" '{ print "FILL", tag, $1, $1 + 1000 }' |
        redis-cli -p "$port" | grep -v '^1000$' && fail "the rows were not stored"
}

# micros TAG START LIMIT: the time of one LIST in microseconds.
micros() {
    redis-benchmark -p "$port" -n 4000 -c 1 --csv LIST "$1" "$2" "$rows" "$3" 2>/dev/null |
        awk -F'"' 'NR == 2 { print 1000000 / $4 }'
}

# mebibytes FIELD PID
mebibytes() {
    awk -v field="$1:" '$1 == field { printf "%d", $2 / 1024 }' "/proc/$2/status"
}

machine
for mode in strong causal; do
    start_node "${mode}1" --vnode kv
    first=$node_pid port=$node_port
    export VNODE_ENDPOINT=$node_http
    "$host" service deploy target/guests/shelf.wasm --consistency "$mode" >/dev/null
    fill small 1000
    fill large "$rows"
    for _ in 1 2 3 4 5; do
        micros small 0 -10 >>"$work/$mode.last.small"
        micros large 0 -10 >>"$work/$mode.last.large"
        micros small 500 10 >>"$work/$mode.middle.small"
        micros large $((rows / 2)) 10 >>"$work/$mode.middle.large"
    done
    for part in last middle; do
        printf '%s: ten rows, %s: %.0f us of 1000, %.0f us of %d\n' "$mode" "$part" \
            "$(median <"$work/$mode.$part.small")" "$(median <"$work/$mode.$part.large")" "$rows"
    done

    # Restarts the measurement of peak memory.
    echo 5 >"/proc/$first/clear_refs"
    before=$(mebibytes VmRSS "$first") begun=$SECONDS joined=()
    for n in 2 3; do
        start_node "$mode$n" --join "$VNODE_ENDPOINT" --auto-commit
        joined+=("$node_pid")
        "$host" cluster wait --timeout 10m >/dev/null || fail "the join does not settle"
    done
    echo "$mode: two joins in $((SECONDS - begun)) s;" \
        "first node $before MiB, peak $(mebibytes VmHWM "$first");" \
        "peaks of the others $(mebibytes VmHWM "${joined[0]}") and $(mebibytes VmHWM "${joined[1]}")"
    last=$(redis-cli -p "$node_port" LIST large 0 "$rows" -1)
    [ "$last" = $((rows - 1)) ] || fail "the last row after the joins is $last"
    for pid in "$first" "${joined[@]}"; do stop "$pid"; done
done
