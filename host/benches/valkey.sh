#!/usr/bin/env bash
# Measures the redis guest on one node: writes beside Valkey, and large collections. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u -o pipefail
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: valkey.sh [-m writes|sizes] [-r ROUNDS] [-n REQUESTS] [-l MEMBERS] [-p PLACEMENT]
                 [-b HOST_BINARY] [-v VALKEY_SERVER] [-- FLAGS OF THE NODE]
  -m  one measurement, both without it
  -r  rounds, 5 without it
  -n  requests of each measurement, 100000 without it; `sizes` sends a fiftieth of them
  -l  members of the large collections, 1000000 without it
  -p  sharded (the default) or single
  -b  the node's binary, target/dist/host without it
  -v  Valkey's binary, valkey-server without it
USAGE
}

modes="writes sizes" rounds=5 requests=100000 small=1000 large=1000000 placement=sharded
host=$PWD/target/dist/host valkey=valkey-server
while getopts m:r:n:l:p:b:v:h option; do
    case $option in
        m) modes=$OPTARG ;;
        r) rounds=$OPTARG ;;
        n) requests=$OPTARG ;;
        l) large=$OPTARG ;;
        p) placement=$OPTARG ;;
        b) host=$OPTARG ;;
        v) valkey=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
shift $((OPTIND - 1))
node_flags=("$@")
. host/benches/lib.sh
. host/benches/peers.sh
need redis-benchmark redis-cli awk
need_host
[ "$large" -gt $small ] || fail "-l must be above $small"
machine
value=$(printf '%0100d' 0)

start_guest() {
    printf '[service.redis]\nplacement = "%s"\n' "$placement" >"$work/redis.toml"
    start_node "$1" --vnode redis --config "$work/redis.toml" "${node_flags[@]}"
    "$host" -e "$node_http" cluster wait >/dev/null || fail "the node does not settle"
}

# rate PORT CLIENTS REQUESTS RANGE COMMAND...: commands per second. An error reply ends the run.
rate() {
    redis-benchmark -h 127.0.0.1 -p "$1" -c "$2" -n "$3" -r "$4" --csv "${@:5}" 2>"$work/errors" |
        awk -F'"' 'NR == 2 { print $4; found = 1 } END { exit !found }' ||
        fail "$5 failed: $(tail -1 "$work/errors")"
}

# in_turn ROUND A B: whoever goes first changes with the round.
in_turn() {
    if [ $(($1 % 2)) = 1 ]; then echo "$2 $3"; else echo "$3 $2"; fi
}

# of FILE EXPRESSION: the median over the rounds of an expression in a row's two figures, a and b.
of() {
    awk "{ a = \$1; b = \$2; print $2 }" "$work/$1" | median
}

writes() {
    command -v "$valkey" >/dev/null ||
        fail "$valkey is missing; install conda-forge's valkey-server, or name one with -v"
    "$valkey" --version
    local round row port words
    local -A figure
    # The target ratio, and the command.
    local rows=(
        "1.0 SET string:__rand_int__ $value"
        "1.0 INCR counter:__rand_int__"
        "1.0 HSET hash:__rand_int__ field $value"
        "1.0 LPUSH list:__rand_int__ $value"
        "0.7 ZADD zset:__rand_int__ __rand_int__ member"
        "1.0 HSET hash field:__rand_int__ $value"
        "1.0 LPUSH list $value"
        "0.7 ZADD zset __rand_int__ member:__rand_int__"
    )
    start_guest writes
    start_valkey --appendfsync always
    # Round 0 warms both servers up, and is not counted.
    for round in $(seq 0 "$rounds"); do
        for row in "${!rows[@]}"; do
            read -ra words <<<"${rows[row]}"
            for port in $(in_turn "$round" "$node_port" "$valkey_port"); do
                figure[$port]=$(rate "$port" 50 "$requests" 100000 "${words[@]:1}") || exit
            done
            [ "$round" = 0 ] || echo "${figure[$node_port]} ${figure[$valkey_port]}" >>"$work/row$row"
        done
        echo "writes: round $round of $rounds" >&2
    done
    printf '\n%-22s %9s %9s %6s %7s\n' "50 clients, $placement" host/s Valkey/s ratio target
    for row in "${!rows[@]}"; do
        read -ra words <<<"${rows[row]}"
        local keys="one key"
        [[ ${words[2]} != *:* ]] || keys="random keys"
        printf '%-22s %9.0f %9.0f %6.2f %7s\n' "${words[1]}, $keys" \
            "$(of "row$row" a)" "$(of "row$row" b)" "$(of "row$row" 'a / b')" "${words[0]}"
    done
    stop "$node_pid"
    stop "$valkey_pid"
}

# fill SIZE: a hash, a list and a sorted set, with the members that redis-benchmark's -r SIZE names.
fill() {
    local row
    awk -v size="$1" 'BEGIN {
        for (first = 0; first < size; first += 200) {
            hash = "HSET hash" size; list = "LPUSH list" size; zset = "ZADD zset" size
            for (n = first; n < first + 200 && n < size; n++) {
                member = sprintf("member:%012d", n)
                hash = hash " " member " value"; list = list " value"
                zset = zset " " int(rand() * size) " " member
            }
            print hash; print list; print zset
        }
    }' | redis-cli -p "$node_port" >"$work/filled"
    for row in "HLEN hash" "LLEN list" "ZCARD zset"; do
        [ "$(redis-cli -p "$node_port" "${row% *}" "${row#* }$1")" = "$1" ] ||
            fail "cannot fill ${row#* }$1: $(grep -m1 '^[A-Z]' "$work/filled")"
    done
}

sizes() {
    local round row size words count=$((requests / 50 + 1))
    local -A figure
    local rows=(
        "HSET hashSIZE member:__rand_int__ other:__rand_int__"
        "LPUSH listSIZE value"
        "ZADD zsetSIZE __rand_int__ member:__rand_int__"
        "ZRANK zsetSIZE member:__rand_int__"
    )
    start_guest sizes
    fill $small
    fill "$large"
    for round in $(seq "$rounds"); do
        for row in "${rows[@]}"; do
            for size in $(in_turn "$round" $small "$large"); do
                read -ra words <<<"${row/SIZE/$size}"
                figure[$size]=$(rate "$node_port" 1 $count "$size" "${words[@]}") || exit
                # Only the list grows.
                [ "${words[0]}" != LPUSH ] ||
                    redis-cli -p "$node_port" LPOP "list$size" $count >/dev/null
            done
            echo "${figure[$small]} ${figure[$large]}" >>"$work/${row%% *}"
        done
    done
    printf '\n%-22s %9s %9s %6s\n' "1 client, microseconds" $small "$large" ratio
    for row in "${rows[@]%% *}"; do
        printf '%-22s %9.0f %9.0f %6.2f\n' "$row" \
            "$(of "$row" '1e6 / a')" "$(of "$row" '1e6 / b')" "$(of "$row" 'a / b')"
    done
    stop "$node_pid"
}

for mode in $modes; do
    case $mode in
        writes) writes ;;
        sizes) sizes ;;
        *) usage >&2; exit 2 ;;
    esac
done
