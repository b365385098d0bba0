#!/usr/bin/env bash
# Measures one node whose data is larger than its cache. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: large.sh [-k KEYS] [-d SECONDS] [-b HOST_BINARY]
  -k  numbers of keys, "1000000 10000000" without it
  -d  duration of each read measurement, 10 without it; the writes take six times as long
  -b  the node's binary, target/dist/host without it
USAGE
}

sizes="1000000 10000000" seconds=10 host=$PWD/target/dist/host
while getopts k:d:b:h option; do
    case $option in
        k) sizes=$OPTARG ;;
        d) seconds=$OPTARG ;;
        b) host=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
need redis-benchmark redis-cli awk base64 dd
need_host
machine

# A key of 16 bytes and a value of 100.
row_bytes=116 flags=(--vnode kv --cache-bytes 116MB --executors 1)

# fill KEYS: writes each key once, with a value that does not compress.
fill() {
    base64 -w 100 /dev/urandom | head -n "$1" |
        awk '{ printf "*3\r\n$3\r\nSET\r\n$16\r\nrow:%012d\r\n$100\r\n%s\r\n", NR - 1, $0 }' |
        redis-cli -p "$node_port" --pipe >"$work/fill" 2>&1 || fail "loading failed: $(tail -1 "$work/fill")"
}

# Starts 500 reads a second of 100 keys that are in memory. Sets probe.
start_probe() {
    rm -rf "$work/probe"
    "$host" bench run --command 'GET hot:{key}' --keys 100 --rate 500 --workers 32 --duration 1h \
        --node "127.0.0.1:$node_port" --out "$work/probe" >"$work/probe.log" 2>&1 &
    probe=$! started="$started $!"
}

# Stops the probe, and sets probed to its median p99 of a second, its worst, and its slowest read.
stop_probe() {
    kill -INT "$probe"
    wait "$probe" || fail "the probe failed: $(tail -3 "$work/probe.log")"
    awk -F, 'FNR == 1 { for (i = 1; i <= NF; i++) at[$i] = i; next }
        { print $at["p99"] / 1000, $at["max"] / 1000 }' "$work"/probe/*_latencies.csv >"$work/seconds"
    probed=$(printf 'hot p99 %.1f ms, in the worst second %.1f ms, slowest %.1f ms' \
        "$(cut -d' ' -f1 "$work/seconds" | median)" \
        "$(cut -d' ' -f1 "$work/seconds" | sort -g | tail -1)" \
        "$(cut -d' ' -f2 "$work/seconds" | sort -g | tail -1)")
}

# Keeps the tables out of the page cache, as if the machine had no memory to spare.
evict() {
    while :; do
        for table in "$1"/store/tables/keyspaces/*/tables/*; do
            dd if="$table" iflag=nocache count=0 status=none 2>/dev/null
        done
        sleep 0.25
    done
}

# read_randomly LABEL KEYS: 16 clients read random keys beside the probe.
read_randomly() {
    local until=$((SECONDS + seconds))
    start_probe
    while [ $SECONDS -lt $until ]; do
        redis-benchmark -p "$node_port" -c 16 -n 20000 -r "$2" --csv GET row:__rand_int__ 2>/dev/null |
            awk -F'"' '$4 + 0 > 0 { print $4, $14 }'
    done >"$work/reads"
    stop_probe
    printf '  %-17s %6.0f/s, p99 %.1f ms; %s\n' "$1" "$(cut -d' ' -f1 "$work/reads" | median)" \
        "$(cut -d' ' -f2 "$work/reads" | median)" "$probed"
}

# write_steadily KEYS: writes 15 MB a second beside the probe, which keeps compaction at work.
write_steadily() {
    start_probe
    "$host" bench run --command 'SET big:{key} {value}' --keys "$1" --value 3000B --rate 5000 \
        --workers 32 --duration $((6 * seconds))s --node "127.0.0.1:$node_port" \
        --out "$work/writes$1" >"$work/writes.log" 2>&1 || fail "$(tail -3 "$work/writes.log")"
    stop_probe
    printf '  %-17s %6d/s; %s\n' "large writes" 5000 "$probed"
}

figure() {
    awk -v name="$2:" '$1 == name { print $2 }' "/proc/$node_pid/$1"
}

for keys in $sizes; do
    echo "$keys keys"
    start_node "$keys" "${flags[@]}"
    for key in $(seq 0 99); do
        echo "SET hot:$key value"
    done | redis-cli -p "$node_port" >/dev/null

    begun=$(date +%s%N)
    fill "$keys"
    printf '  %-17s %6d/s\n' load $((keys * 1000000000 / ($(date +%s%N) - begun)))

    read_randomly "reads, page cache" "$keys"
    evict "$work/$keys" &
    evicting=$! started="$started $!"
    read_randomly "reads, disk" "$keys"
    stop $evicting

    echo "  memory $(($(figure status VmRSS) / 1024)) MiB, at most $(($(figure status VmHWM) / 1024)) MiB"
    awk -v written="$(figure io write_bytes)" -v data=$((keys * row_bytes)) \
        -v size="$(du -sb "$work/$keys/store" | cut -f1)" \
        'BEGIN { printf "  per byte of data: %.1f written, %.1f on disk\n", written / data, size / data }'

    kill -KILL "$node_pid"
    stop "$node_pid"
    start_node "$keys" "${flags[@]}"
    crash_ms=$node_ms
    stop "$node_pid"
    start_node "$keys" "${flags[@]}"
    echo "  start after kill -9 $crash_ms ms, after a stop $node_ms ms"

    write_steadily "$keys"
    stop "$node_pid"
    rm -rf "${work:?}/$keys"
done
