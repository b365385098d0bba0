#!/usr/bin/env bash
# Measures causal services with default settings beside Valkey. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: defaults.sh [-r ROUNDS] [-n REQUESTS] [-b HOST_BINARY] [-v VALKEY_SERVER]
  -r  rounds, 5 without it
  -n  commands of one measurement, 400000 without it
  -b  the node's binary, target/dist/host without it
  -v  Valkey's binary, valkey-server without it
USAGE
}

rounds=5 requests=400000 host=$PWD/target/dist/host valkey=valkey-server
while getopts r:n:b:v:h option; do
    case $option in
        r) rounds=$OPTARG ;;
        n) requests=$OPTARG ;;
        b) host=$OPTARG ;;
        v) valkey=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
. host/benches/peers.sh
need redis-benchmark redis-cli awk
need_host
machine
value=$(printf '%0100d' 0) guests=(--vnode kv --vnode counter)
# The options of redis-benchmark for each setup.
declare -A targets

# rate SETUP WORKLOAD: commands per second. An error reply ends the run.
rate() {
    local options command
    read -ra options <<<"${targets[$1]}"
    # With --cluster, redis-benchmark replaces {tag} by one for any slot of the connection's node.
    local key=key:__rand_int__ range=100000
    [[ ${targets[$1]} != *--cluster* ]] || key="key:{tag}:__rand_int__" range=6
    case $1/$2 in
        */SET) command=(SET "$key" "$value") ;;
        */GET) command=(GET "$key") ;;
        valkey/logic) command=(FCALL add 1 "count-$key") ;;
        */logic) command=(INCR "$key") ;;
    esac
    redis-benchmark "${options[@]}" -c 50 -P 16 -n "$requests" -r "$range" --csv "${command[@]}" \
        2>/dev/null | awk -F'"' '$4 + 0 > 0 { print $4; found = 1 } END { exit !found }' ||
        fail "$2 failed on $1"
}

# compare SETUP...: measures Valkey and these in turn, and prints their ratios to it.
compare() {
    local round workload setup
    rm -f "$work"/rates-*
    for round in $(seq 0 "$rounds"); do
        for workload in SET GET logic; do
            for setup in valkey "$@"; do
                # Round 0 warms up.
                rate "$setup" $workload >>"$work/rates-$((round > 0))-$setup-$workload"
            done
        done
    done
    for setup in valkey "$@"; do
        printf '%-14s' "$setup"
        for workload in SET GET logic; do
            printf '  %s %7.0f/s %.2f' $workload "$(median <"$work/rates-1-$setup-$workload")" \
                "$(paste "$work"/rates-1-{"$setup",valkey}-$workload | awk '{ print $1 / $2 }' | median)"
        done
        echo
    done
}

# footprint SETUP PID
footprint() {
    local memory disk
    memory=$(awk '$1 == "VmRSS:" { print int($2 / 1024) }' "/proc/$2/status")
    stop "$2"
    disk=$(du -sm "$work/$1/store" | cut -f1)
    printf '%-14s  %d MiB resident, %d MiB on disk after a stop\n' "$1" "$memory" "$disk"
}

start_valkey --appendfsync everysec --repl-diskless-sync-delay 0
targets[valkey]="-p $valkey_port" primary=$valkey_port
redis-cli -p "$primary" FUNCTION LOAD "#!lua name=count
redis.register_function('add', function(keys)
  local count = (redis.call('GET', keys[1]) or 0) + 1
  redis.call('SET', keys[1], count)
  return count
end)" >/dev/null

start_node one-copy "${guests[@]}" --n 1
targets[one-copy]="-p $node_port" one_copy=$node_pid
start_node defaults "${guests[@]}"
targets[defaults]="-p $node_port"
compare one-copy defaults
footprint one-copy "$one_copy"
footprint defaults "$node_pid"

for _ in 1 2; do
    start_valkey --appendfsync everysec --replicaof 127.0.0.1 "$primary"
done
start_cluster three "${guests[@]}"
targets[three-nodes]="-p ${ports[0]}"
start_cluster slots "${guests[@]}" --hash slots
targets[three-routed]="-p ${ports[0]} --cluster"
compare three-nodes three-routed
