#!/usr/bin/env bash
# Measures what access control and a backup cost clients. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: production.sh [-m access|backup] [-r ROUNDS] [-b HOST_BINARY]
  -m  one measurement, both without it
  -r  rounds, 5 without it
  -b  the node's binary, target/dist/host without it
USAGE
}

modes="access backup" rounds=5 host=$PWD/target/dist/host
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
need redis-benchmark awk
need_host
machine

# rate OPTIONS...: commands per second of 50 clients with pipelines of 16.
rate() {
    redis-benchmark -c 50 -P 16 -n 1000000 -r 100000 -d 100 --csv "$@" 2>/dev/null |
        awk -F'"' 'NR == 2 { print $4; found = 1 } END { exit !found }' || fail "the load failed"
}

access() {
    local open guarded command round
    start_node open --vnode kv --storage memory
    open=(-p "$node_port")
    start_node guarded --vnode kv --storage memory
    guarded=(-p "$node_port" --user app -a password)
    echo password | "$host" -e "$node_http" user add root --role admin --password-stdin >/dev/null
    echo password | VNODE_USER=root VNODE_PASSWORD=password "$host" -e "$node_http" user add app \
        --role write --service kv --prefix key: --password-stdin >/dev/null || fail "cannot add users"
    for command in set get; do
        for round in $(seq 0 "$rounds"); do
            rate "${open[@]}" -t $command >>"$work/open-$((round > 0))-$command"
            rate "${guarded[@]}" -t $command >>"$work/guarded-$((round > 0))-$command"
        done
        paste "$work"/{guarded,open}-1-$command | awk '{ print $1 / $2 }' | sort -g >"$work/ratios"
        printf '%s with a limited user, relative to no users: %.2f (rounds from %.2f to %.2f)\n' \
            $command "$(median <"$work/ratios")" "$(head -1 "$work/ratios")" "$(tail -1 "$work/ratios")"
    done
    for pid in $started; do
        stop "$pid"
    done
}

# p99: the latency in microseconds of 2000 writes a second, over three seconds.
p99() {
    "$host" bench run --command 'SET key:{key} {value}' --rate 2000 --workers 8 --duration 3s \
        --out "$work/report" --format json 2>/dev/null |
        awk -F'[:,]' '/"p99(_us)?"/ && !found { print $2 + 0; found = 1 } END { exit !found }' ||
        fail "the load failed"
    rm -r "$work/report"
}

backup() {
    local round backup
    start_cluster backup --vnode kv
    redis-benchmark -p "${ports[0]}" -c 50 -P 16 -n 400000 -r 1000000000 -d 500 -t set -q >/dev/null 2>&1
    for round in $(seq "$rounds"); do
        p99 >>"$work/rest"
        "$host" backup create "$work/backups$round" >"$work/created" &
        backup=$!
        p99 >>"$work/during"
        kill -0 $backup 2>/dev/null || fail "the backup ended before the measurement"
        wait $backup || fail "the backup failed"
    done
    cat "$work/created"
    printf 'p99 at rest %.0f us, during a backup %.0f us\n' "$(median <"$work/rest")" "$(median <"$work/during")"
}

for mode in $modes; do
    case $mode in
        access) access ;;
        backup) backup ;;
        *) usage >&2; exit 2 ;;
    esac
done
