#!/usr/bin/env bash
# Measures a deploy, idle services and a guarded rollout on three nodes. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: deploy.sh [-s SERVICES] [-r ROUNDS] [-b HOST_BINARY]
  -s  idle services, 100 without it
  -r  rounds of the throughput comparison, 3 without it
  -b  the node's binary, target/dist/host without it
USAGE
}

services=100 rounds=3 host=$PWD/target/dist/host
while getopts s:r:b:h option; do
    case $option in
        s) services=$OPTARG ;;
        r) rounds=$OPTARG ;;
        b) host=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
need redis-benchmark awk
need_host

# variant N: the path of kv with a custom section, so the same code under another digest.
variant() {
    { cat target/guests/kv.wasm; printf '\000\005\004v%03d' "$1"; } >"$work/kv$1.wasm"
    echo "$work/kv$1.wasm"
}

# The gate must neither lift the guard nor judge a busy machine.
flags=(--vnode kv --rollout-commands-min 1000000000 --rollout-time-percent 1000000)
start_node 1 "${flags[@]}"
export VNODE_ENDPOINT=$node_http
for n in 2 3; do
    start_node "$n" "${flags[@]}" --join "$VNODE_ENDPOINT" --auto-commit
done
"$host" cluster wait >/dev/null || fail "the nodes do not become one cluster"
machine

# rates PIPELINE: commands per second of SET and of GET.
rates() {
    redis-benchmark -p "$node_port" -t set,get -n $((40000 + 15000 * $1)) -r 100000 -d 100 -c 50 -P "$1" --csv 2>/dev/null |
        awk -F'"' '$2 == "SET" || $2 == "GET" { printf "%s ", $4 }'
}

rates 16 >/dev/null
for round in $(seq "$rounds"); do
    for pipeline in 1 16; do
        normal=$(rates "$pipeline")
        "$host" guest upgrade "$(variant "$round")" --service kv --all-at-once --soak 0s --wait >/dev/null ||
            fail "the rollout failed"
        echo "$normal $(rates "$pipeline")" >>"$work/rates$pipeline"
        "$host" guest rollback >/dev/null || fail "the rollout did not last"
        until "$host" guest show | grep -q 'rolled-back$'; do sleep 0.1; done
    done
done
for pipeline in 1 16; do
    set=$(awk '{ print $3 / $1 }' "$work/rates$pipeline" | median)
    get=$(awk '{ print $4 / $2 }' "$work/rates$pipeline" | median)
    printf 'guarded / normal, pipeline %2d: SET %.2f  GET %.2f\n' "$pipeline" "$set" "$get"
done

# deploy FILE NAME: prints the milliseconds that it takes.
deploy() {
    local begun
    begun=$(date +%s%N)
    "$host" service deploy "$1" --as "$2" >/dev/null || fail "the deploy of $2 failed"
    echo $((($(date +%s%N) - begun) / 1000000))
}

# The resident memory of the last node, and its share of a core over 20 s.
cost() {
    local ticks
    ticks=$(awk '{ print $14 + $15 }' "/proc/$node_pid/stat")
    sleep 20
    awk -v before="$ticks" -v hz="$(getconf CLK_TCK)" '
        FILENAME ~ /stat$/ { cpu = ($14 + $15 - before) * 100 / hz / 20 }
        /^VmRSS/ { printf "%d MiB, %.1f %% of a core\n", $2 / 1024, cpu }
    ' "/proc/$node_pid/stat" "/proc/$node_pid/status"
}

echo "deploy of a new component: $(for n in 1 2 3; do deploy "$(variant "90$n")" "new$n"; done | median) ms"
sleep 60
echo "idle node: $(cost)"
echo "deploy of a known component: $(for n in $(seq "$services"); do deploy kv "idle$n"; done | median) ms"
sleep 60
echo "with $services more services: $(cost)"
