#!/usr/bin/env bash
# Measures range reads in a small and a large tag, and the handoff and repair of the large one.
# See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: ranges.sh [-n ROWS] [-b HOST_BINARY] [strong|causal|repair]...
  -n  rows of the large tag, 1000000 without it
  -b  the node's binary, target/dist/host without it
Without a word, all three parts run.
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
shift $((OPTIND - 1))
[ $# -gt 0 ] || set -- strong causal repair
. host/benches/lib.sh
need redis-benchmark redis-cli awk curl
need_host
tests/conformance/build-guests.sh rust >/dev/null || fail "the shelf guest does not build"

# fill TAG ROWS [WORD]...: the words go before each command.
fill() {
    seq 0 1000 $(($2 - 1)) | awk -v fill="${*:3} FILL $1" '{ print fill, $1, $1 + 1000 }' |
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

# reads_and_handoff MODE
reads_and_handoff() {
    local mode=$1 part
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
}

# The rows that anti-entropy has repaired, summed over the nodes in $urls.
healed() {
    for url in "${urls[@]}"; do curl -s "$url/metrics"; done |
        awk '/^vnode_healed_rows_total.*entropy/ { sum += $2 } END { print sum + 0 }'
}

# Has one replica of a causal tag miss a write to every 1000th row, and waits for the repair.
repair() {
    local pids=() urls=() before=() join=() missed earlier begun n
    for n in 1 2 3; do
        start_node "repair$n" --vnode kv "${join[@]}"
        pids+=("$node_pid") urls+=("$node_http") port=$node_port
        export VNODE_ENDPOINT=${urls[0]}
        join=(--join "$VNODE_ENDPOINT" --auto-commit)
        "$host" cluster wait --timeout 10m >/dev/null || fail "the join does not settle"
    done
    "$host" service deploy target/guests/shelf.wasm --consistency causal >/dev/null
    fill large "$rows" VNODE.WITH W 3 --
    [ "$(healed)" = 0 ] || echo "repair: $(healed) rows were repaired during the fill"

    for n in 0 1 2; do
        echo 5 >"/proc/${pids[n]}/clear_refs"
        before+=("$(mebibytes VmRSS "${pids[n]}")")
    done
    # A write with N 2 does not go to the third replica, and leaves no hint for it.
    begun=$SECONDS earlier=$(healed)
    missed=$(seq 999 1000 "$rows" | awk '{ print "VNODE.WITH N 2 -- FILL large", $1, $1 + 1 }' |
        redis-cli -p "$port" | grep -c '^1$')
    until [ $(($(healed) - earlier)) -ge "$missed" ]; do
        [ $((SECONDS - begun)) -lt 900 ] || fail "$(healed) of $missed rows were repaired"
        sleep 1
    done
    echo "repair: $missed missed rows of $rows in $((SECONDS - begun)) s"
    for n in 0 1 2; do
        echo "repair: node $((n + 1)) ${before[n]} MiB, peak $(mebibytes VmHWM "${pids[n]}")"
    done
    for pid in "${pids[@]}"; do stop "$pid"; done
}

machine
for part in "$@"; do
    case $part in
        strong | causal) reads_and_handoff "$part" ;;
        repair) repair ;;
        *) usage >&2; exit 2 ;;
    esac
done
