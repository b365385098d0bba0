#!/usr/bin/env bash
# Counts what one command costs three nodes: messages, bytes and instructions. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: costs.sh [-n REQUESTS] [-b HOST_BINARY]
  -n  commands of one measurement, 8000 without it
  -b  the nodes' binary, target/dist/host without it
USAGE
}

requests=8000 host=$PWD/target/dist/host
while getopts n:b:h option; do
    case $option in
        n) requests=$OPTARG ;;
        b) host=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
. host/benches/peers.sh
need redis-benchmark ss strace valgrind callgrind_control awk
need_host
machine

key=key:__rand_int__ value=$(printf '%0100d' 0)
names=(SET GET INCR MGET DEPOSIT hot-INCR hot-DEPOSIT)
declare -A commands=(
    [SET]="SET $key $value" [GET]="GET $key" [INCR]="INCR $key"
    [MGET]="MGET $key $key $key $key $key $key $key $key"
    [DEPOSIT]="DEPOSIT $key 1" [hot-INCR]="INCR hot" [hot-DEPOSIT]="DEPOSIT hot 1"
)
declare -A results
guests=(--vnode kv --vnode counter --vnode target/guests/wallet.wasm)

# run NAME OPTIONS...: sends one workload to the first node. An error reply ends the run.
run() {
    local words name=$1
    read -ra words <<<"${commands[$name]}"
    shift
    redis-benchmark -p "${ports[0]}" -n "$requests" -r 2000 -q "$@" "${words[@]}" >"$work/load" 2>&1 ||
        fail "$name failed: $(tail -1 "$work/load")"
}

# The TCP segments with data and the bytes that the nodes have sent each other.
traffic() {
    local clients nodes
    clients=$(IFS='|'; echo "${ports[*]}") nodes=$(IFS='|'; echo "${pids[*]}")
    ss -tinpHO state established | grep -E "pid=($nodes)," | grep -vE ":($clients) " |
        grep -oE '(data_segs_out|bytes_sent):[0-9]+' |
        awk -F: '{ sum[$1] += $2 } END { print sum["data_segs_out"], sum["bytes_sent"] }'
}

# traffic_of NAME OPTIONS...: segments and bytes per command.
traffic_of() {
    local before
    before=$(traffic)
    run "$@"
    echo "$before $(traffic)" |
        awk -v n="$requests" '{ printf "%8.2f %6.0f", ($3 - $1) / n, ($4 - $2) / n }'
}

# count COMMAND...: the user-space instructions of all executors while a command runs.
count() {
    callgrind_control --zero "${pids[@]}" >/dev/null 2>&1
    "$@"
    rm -f "$work"/calls.*
    callgrind_control --dump "${pids[@]}" >/dev/null 2>&1
    grep -l 'Executor::pass' "$work"/calls.* | xargs cat |
        awk '$1 == "totals:" { sum += $2 } END { printf "%.0f", sum }'
}

# instructions_of NAME OPTIONS...: instructions per command, less those of as long a time at rest.
instructions_of() {
    local begun busy idle
    run "$@"
    begun=$SECONDS
    busy=$(count run "$@") || exit
    idle=$(count sleep $((SECONDS - begun)))
    printf '%12d' $(((busy - idle) / requests))
}

# Writes the keys, and outlasts the 15 seconds after a join in which even blind writes read first.
warm_up() {
    local until=$((SECONDS + 16)) name
    while [ $SECONDS -lt $until ]; do
        for name in "${names[@]}"; do
            run "$name" -c 50 -P 16
        done
    done
}

start_cluster plain "${guests[@]}"
warm_up
for name in "${names[@]}"; do
    results[$name]="$(traffic_of "$name" -c 1)   $(traffic_of "$name" -c 50 -P 16)" || exit
done
for pid in "${pids[@]}"; do
    stop "$pid"
done

cat >"$work/counted" <<SCRIPT
#!/bin/sh
case \$1 in --port) ;; *) exec "$host" "\$@" ;; esac
# Under valgrind, prctl reports the address of a vDSO that is not mapped.
exec strace -D -f -qq -o /dev/null --seccomp-bpf -e trace=prctl -e inject=prctl:error=EINVAL \\
    valgrind -q --tool=callgrind --instr-atstart=no --fair-sched=yes --separate-threads=yes \\
    --callgrind-out-file="$work/calls.%p" "$host" "\$@" --executors 1 --request-timeout 60s
SCRIPT
chmod +x "$work/counted"
host=$work/counted
# Valgrind has address space for few instances. Fewer clients keep the batches as small as above.
start_cluster counted "${guests[@]}" --ring-size 8
warm_up
callgrind_control --instr=on "${pids[@]}" >/dev/null 2>&1

echo "                  one client   800 in flight  32 in flight"
echo "            messages  bytes   messages  bytes instructions"
for name in "${names[@]}"; do
    printf '%-11s %s %s\n' "$name" "${results[$name]}" "$(instructions_of "$name" -c 8 -P 4)"
done
