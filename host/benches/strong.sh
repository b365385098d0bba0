#!/usr/bin/env bash
# Measures strong services on three nodes: writes beside etcd, failover and idle traffic. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: strong.sh [-m writes|failover|idle] [-r ROUNDS] [-b HOST_BINARY]
  -m  one measurement, all without it
  -r  rounds of the comparison with etcd, 5 without it
  -b  the node's binary, target/dist/host without it
USAGE
}

modes="writes failover idle" rounds=5 host=$PWD/target/dist/host wallet=target/guests/wallet.wasm
while getopts m:r:b:h option; do
    case $option in
        m) modes=$OPTARG ;;
        r) rounds=$OPTARG ;;
        b) host=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
. host/benches/peers.sh
need redis-benchmark redis-cli awk
need_host
machine

stop_cluster() {
    for pid in "${pids[@]}"; do
        stop "$pid"
    done
}

revision() {
    etcdctl --endpoints "$leader" get none -w fields | awk '/"Revision"/ { print $3 }'
}

# etcd_rate CLIENTS: committed puts per second, over gRPC to the leader.
etcd_rate() {
    local before seconds=4
    before=$(revision)
    h2load -c "$1" -D $seconds -d "$work/put" -H 'content-type: application/grpc' -H 'te: trailers' \
        "$leader/etcdserverpb.KV/Put" >/dev/null
    echo $((($(revision) - before) / seconds))
}

# host_rate COMMAND...: commands per second of 50 clients of one node. An error ends the run.
host_rate() {
    redis-benchmark -p "${ports[0]}" -n 50000 -r 100000 -c 50 --csv "$@" 2>/dev/null |
        awk -F'"' 'NR == 2 { printf "%d\n", $4; found = 1 } END { exit !found }' || fail "$1 failed"
}

writes() {
    local value round row
    for tool in etcd etcdctl h2load; do
        command -v $tool >/dev/null ||
            fail "$tool is missing; install Debian's etcd-server, etcd-client and nghttp2-client"
    done
    value=$(printf '%0100d' 0)
    # A gRPC message of 107 bytes: a PutRequest with the key `hot` and the value.
    printf '\000\000\000\000\153\012\003hot\022\144%s' "$value" >"$work/put"
    start_cluster writes --vnode $wallet
    for guest in kv counter; do
        "$host" service deploy $guest --consistency strong >/dev/null || fail "the deploy of $guest failed"
    done
    "$host" cluster wait >/dev/null
    start_etcd
    for round in $(seq "$rounds"); do
        row="$(etcd_rate 50) $(etcd_rate 1)"
        row+=" $(host_rate SET key:__rand_int__ "$value")" || exit
        row+=" $(host_rate INCR hot)" || exit
        row+=" $(host_rate DEPOSIT hot 1)" || exit
        echo "$row" >>"$work/rates"
    done
    of() { awk "{ print $1 }" "$work/rates" | median; }
    printf 'etcd, put, 50 clients    %6.0f/s\n' "$(of "\$1")"
    printf 'etcd, put, 1 client      %6.0f/s\n' "$(of "\$2")"
    printf 'SET, random keys         %6.0f/s  %.1f x etcd\n' "$(of "\$3")" "$(of "\$3 / \$1")"
    for row in "4 INCR" "5 DEPOSIT"; do
        printf '%-24s %6.0f/s  %.1f x etcd, %.1f x its one client\n' "${row#* }, one key" \
            "$(of "\$${row% *}")" "$(of "\$${row% *} / \$1")" "$(of "\$${row% *} / \$2")"
    done
    pids+=("${members[@]}")
    stop_cluster
}

# depositor PORT WALLET: deposits every 10 ms for 6 s, and prints its longest pause and its failures.
depositor() {
    timeout 6 redis-cli -p "$1" --no-raw -r -1 -i 0.01 DEPOSIT "$2" 1 |
        while read -r reply; do echo "$EPOCHREALTIME $reply"; done |
        awk '$2 != "(integer)" { failed++; next }
            last && $1 - last > pause { pause = $1 - last }
            { last = $1 }
            END { print pause, failed + 0 }'
}

failover() {
    local signal victim n clients
    for signal in KILL STOP TERM; do
        printf 'SIG%s, longest pause (failed commands):' $signal
        for victim in 0 1 2; do
            start_cluster "$signal$victim-" --vnode $wallet
            clients=()
            for n in $(seq 24); do
                depositor "${ports[(victim + 1) % 3]}" "wallet$n" >"$work/pause$n" &
                clients+=($!)
            done
            sleep 1
            kill -$signal "${pids[victim]}"
            wait "${clients[@]}" 2>/dev/null
            kill -CONT "${pids[victim]}" 2>/dev/null
            cat "$work"/pause* | awk '$1 > pause { pause = $1 } { failed += $2 }
                END { printf " %.2f s (%d)", pause, failed }'
            stop_cluster
        done
        echo
    done
}

# The bytes that the nodes have sent over their open connections.
sent() {
    local IFS='|'
    ss -tinpH | grep -A1 -E "pid=(${pids[*]})," | grep -o 'bytes_sent:[0-9]*' |
        awk -F: '{ sum += $2 } END { print sum }'
}

idle() {
    local size before
    need ss
    for size in 16 1024; do
        start_cluster "idle$size-" --vnode $wallet --ring-size $size
        redis-benchmark -p "${ports[0]}" -n 10000 -r 10000 DEPOSIT __rand_int__ 1 >/dev/null 2>&1
        sleep 10
        before=$(sent)
        sleep 20
        echo "idle traffic of three nodes with $size ranges: $((($(sent) - before) / 20)) bytes/s"
        stop_cluster
    done
}

for mode in $modes; do
    case $mode in
        writes) writes ;;
        failover) failover ;;
        idle) idle ;;
        *) usage >&2; exit 2 ;;
    esac
done
