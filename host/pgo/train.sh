#!/usr/bin/env bash
# train.sh BINARY: puts an instrumented host under load for about a minute, on one, two and three
# nodes. Each process writes its counters when it exits.
# shellcheck disable=SC1091,SC2154
set -eu
host=$(realpath "${1:?usage: train.sh BINARY}")
. "$(dirname "$0")/../../tests/nodes.sh"

# Workload, pipeline depth and value size.
loads=("write 1 100B" "read 1 100B" "write 16 100B" "read 16 100B"
    "mixed 16 20B" "mixed 64 1KB" "counter 4 20B" "scan 1 100B")

# load ENDPOINT
load() {
    local shape workload pipeline value
    for shape in "${loads[@]}"; do
        read -r workload pipeline value <<<"$shape"
        "$host" -e "$1" bench run --workload "$workload" --pipeline "$pipeline" --value "$value" \
            --workers 50 --duration 1500ms --out "$work/report" >"$work/bench.log" 2>&1 ||
            { cat "$work/bench.log" >&2; fail "the load '$shape' failed"; }
        rm -rf "$work/report"
    done
}

# serve NODES REPLICAS STORAGE
serve() {
    local node first='' pids=()
    echo "   nodes: $1, replicas: $2, storage: $3"
    for node in $(seq "$1"); do
        start_node "$1-$3-$node" --vnode kv --vnode counter --n "$2" --storage "$3" \
            ${first:+--join "$first" --auto-commit}
        first=${first:-$node_http}
        pids+=("$node_pid")
    done
    "$host" -e "$first" cluster wait >/dev/null
    load "$first"
    for node in "${pids[@]}"; do stop "$node"; done
}

serve 1 1 memory
serve 1 1 disk
serve 2 1 memory
serve 3 3 memory
