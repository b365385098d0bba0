# shellcheck shell=bash disable=SC2034,SC2154
# Starts a cluster, and the systems that it is compared with. Sourced after lib.sh.

# start_cluster NAME FLAGS...: three nodes, of which the first has these flags. Sets pids and ports.
start_cluster() {
    local name=$1 n
    shift
    start_node "${name}1" "$@"
    export VNODE_ENDPOINT=$node_http
    pids=("$node_pid") ports=("$node_port")
    for n in 2 3; do
        start_node "$name$n" --join "$VNODE_ENDPOINT" --auto-commit
        pids+=("$node_pid") ports+=("$node_port")
    done
    "$host" cluster wait >/dev/null || fail "the nodes do not become one cluster"
}

# start_valkey FLAGS...: starts $valkey with an append-only file beside the nodes' data. Sets
# valkey_pid and valkey_port.
start_valkey() {
    local log
    log=$(mktemp -p "$work")
    for _ in $(seq 20); do
        valkey_port=$((20000 + RANDOM % 10000))
        : >"$log"
        "$valkey" --bind 127.0.0.1 --port $valkey_port --dir "$(mktemp -d -p "$work")" --save '' \
            --appendonly yes "$@" >>"$log" 2>&1 &
        valkey_pid=$! started="$started $!"
        while kill -0 $valkey_pid 2>/dev/null; do
            ! grep -q 'Ready to accept' "$log" || return 0
            sleep 0.02
        done
        stop $valkey_pid
    done
    fail "Valkey does not start: $(tail -1 "$log")"
}

# Starts three members of etcd with their default settings. Sets leader and members.
start_etcd() {
    local base=$((20000 + $$ % 10000)) n cluster='' endpoints=''
    for n in 1 2 3; do
        cluster+="${cluster:+,}e$n=http://127.0.0.1:$((base + n))"
        endpoints+="${endpoints:+,}http://127.0.0.1:$((base + 3 + n))"
    done
    members=()
    for n in 1 2 3; do
        local peer=http://127.0.0.1:$((base + n)) client=http://127.0.0.1:$((base + 3 + n))
        etcd --name "e$n" --data-dir "$work/etcd$n" --initial-cluster "$cluster" \
            --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
            --listen-client-urls "$client" --advertise-client-urls "$client" >"$work/etcd$n.log" 2>&1 &
        members+=($!) started="$started $!"
    done
    for n in $(seq 50); do
        leader=$(etcdctl --endpoints "$endpoints" endpoint status 2>/dev/null | awk -F', ' '$5 == "true" { print $1 }')
        [ -z "$leader" ] || return 0
        sleep 0.2
    done
    fail "etcd elects no leader: $(tail -1 "$work/etcd1.log")"
}
