#!/usr/bin/env bash
# Measures durable deposits beside workerd, Restate, Valkey and etcd. See README.md.
# shellcheck disable=SC1091,SC2034,SC2154
set -u
cd "$(dirname "$0")/../.." || exit 1

usage() {
    cat <<'USAGE'
usage: wallet.sh [-r ROUNDS] [-d SECONDS] [-o CHART] [-b HOST_BINARY] [-v VALKEY_SERVER]
  -r  rounds, 3 without it
  -d  length of one HTTP measurement, 4 without it
  -o  write a chart to this SVG file
  -b  the node's binary, target/dist/host without it
  -v  Valkey's binary, valkey-server without it
USAGE
}

rounds=3 seconds=4 chart='' host=$PWD/target/dist/host valkey=valkey-server
while getopts r:d:o:b:v:h option; do
    case $option in
        r) rounds=$OPTARG ;;
        d) seconds=$OPTARG ;;
        o) chart=$OPTARG ;;
        b) host=$OPTARG ;;
        v) valkey=$OPTARG ;;
        h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
done
. host/benches/lib.sh
. host/benches/peers.sh
need redis-benchmark redis-cli curl awk
need_host
for tool in wrk etcd etcdctl npm "$valkey"; do
    command -v "$tool" >/dev/null || fail "$tool is missing; host/benches/README.md says where it is"
done
node -e 'Promise.withResolvers()' 2>/dev/null || fail "Restate's SDK needs Node.js 22 or later"
machine
sources=$PWD/host/benches/wallet peers=$PWD/target/peers base=$((30000 + $$ % 2000))
# workerd keeps three files open for each object.
ulimit -n "$(ulimit -Hn)"

install_peers() {
    mkdir -p "$peers"
    cp "$sources/restate.mjs" "$peers/"
    ! cmp -s "$sources/package.json" "$peers/installed.json" || return 0
    cp "$sources/package.json" "$peers/"
    npm install --prefix "$peers" --ignore-scripts --no-audit --no-fund --no-package-lock \
        --loglevel error >&2 || fail "cannot install workerd and Restate"
    cp "$sources/package.json" "$peers/installed.json"
}

# program NAME: the binary in the package for this platform, without its launcher.
program() {
    find "$peers/node_modules" -path "*-linux-*/bin/$1"
}

# post NAME URL BODY: repeats a request until the system NAME accepts it.
post() {
    local deadline=$((SECONDS + 60))
    while [ $SECONDS -lt $deadline ]; do
        ! curl -sf --noproxy '*' -m 10 -H 'content-type: application/json' -d "$3" "$2" || return 0
        sleep 0.2
    done
    fail "$1 does not answer: $(tail -1 "$work/$1.log")"
}

start_workerd() {
    mkdir "$work/workerd"
    "$(program workerd)" serve "$sources/workerd.capnp" \
        --socket-addr "http=127.0.0.1:$base" --directory-path "data=$work/workerd" \
        >"$work/workerd.log" 2>&1 &
    started="$started $!" workerd_url=http://127.0.0.1:$base
    post workerd "$workerd_url" '{"args":["first","1"]}' >/dev/null
}

start_restate() {
    RESTATE_LOGGING=WARN node "$peers/restate.mjs" $((base + 1)) >"$work/object.log" 2>&1 &
    started="$started $!"
    cat >"$work/restate.toml" <<SETTINGS
base-dir = "$work/restate"
disable-telemetry = true
log-filter = "warn"
listen-mode = "tcp"
bind-address = "127.0.0.1:$((base + 2))"
advertised-address = "http://127.0.0.1:$((base + 2))"
admin.bind-address = "127.0.0.1:$((base + 3))"
ingress.bind-address = "127.0.0.1:$((base + 4))"
SETTINGS
    DO_NOT_TRACK=1 "$(program restate-server)" --config-file "$work/restate.toml" \
        >"$work/restate.log" 2>&1 &
    started="$started $!" restate_url=http://127.0.0.1:$((base + 4))
    post restate "http://127.0.0.1:$((base + 3))/deployments" \
        "{\"uri\": \"http://127.0.0.1:$((base + 1))\"}" >/dev/null
    post restate "$restate_url/Wallet/first/deposit" 1 >/dev/null
}

# over_http SYSTEM URL WALLETS [CLIENTS]: deposits per second. A failed request ends the run.
over_http() {
    wrk -t 1 -c "${4:-50}" -d "$seconds" --timeout 30 -s "$sources/wrk.lua" "$2" -- "$1" "$3" |
        awk '$1 == "result" && $4 == 0 { print $2; found = 1 } END { exit !found }' ||
        fail "requests to $1 failed"
}

# over_resp PORT WALLETS COMMAND...: the same with redis-benchmark.
over_resp() {
    redis-benchmark -h 127.0.0.1 -p "$1" -c 50 -n 40000 -r "$2" --csv "${@:3}" 2>/dev/null |
        awk -F'"' 'NR == 2 { printf "%d\n", $4; found = 1 } END { exit !found }' || fail "$3 failed"
}

# rate ROW WALLETS: one measurement of a row of the table.
rate() {
    case $1 in
        "HTTP, one node/host") over_http host "$one_url" "$2" ;;
        */workerd) over_http workerd "$workerd_url" "$2" ;;
        */Restate) over_http restate "$restate_url" "$2" ;;
        "RESP, one node/host") over_resp "$one_port" "$2" DEPOSIT __rand_int__ 1 ;;
        */Valkey) over_resp "$valkey_port" "$2" FCALL deposit 1 __rand_int__ 1 ;;
        "HTTP, three nodes/host") over_http host "$VNODE_ENDPOINT" "$2" ;;
        # Compare-and-set on one key succeeds at most at the rate of one client.
        */etcd) over_http etcd "$leader" "$2" $(($2 == 1 ? 1 : 50)) ;;
    esac
}

# compare SETUP SYSTEM...: measures the host and these in turn, adds their rows, and stops them all.
compare() {
    local setup=$1 systems=(host "${@:2}") round wallets system pid
    rm -f "$work"/rates-*
    for round in $(seq 0 "$rounds"); do
        for wallets in 1000 1; do
            for system in "${systems[@]}"; do
                # Round 0 warms up.
                rate "$setup/$system" $wallets >>"$work/rates-$((round > 0))-$system-$wallets"
            done
        done
    done
    for system in "${systems[@]}"; do
        printf '%s\t%s' "$setup" "$system"
        for wallets in 1000 1; do
            printf '\t%.0f' "$(median <"$work/rates-1-$system-$wallets")"
        done
        for wallets in 1000 1; do
            printf '\t%.2f' "$(paste "$work"/rates-1-{host,"$system"}-$wallets | awk '{ print $1 / $2 }' | median)"
        done
        echo
    done >>"$work/rows"
    for pid in $started; do
        stop "$pid"
    done
}

start_one() {
    start_node "$1" --vnode target/guests/wallet.wasm
    one_url=$node_http one_port=$node_port
    "$host" -e "$one_url" cluster wait >/dev/null || fail "the node does not settle"
}

install_peers
start_one http
start_workerd
start_restate
compare "HTTP, one node" workerd Restate

start_one resp
start_valkey --appendfsync always
redis-cli -p "$valkey_port" -x FUNCTION LOAD <"$sources/valkey.lua" >/dev/null
compare "RESP, one node" Valkey

start_cluster three --vnode target/guests/wallet.wasm
start_etcd
compare "HTTP, three nodes" etcd

awk -F'\t' 'BEGIN { format = "%-18s %-8s %13s %11s %19s\n"
        printf format, "", "", "1000 wallets", "one wallet", "host relative to it" }
    { printf format, $1, $2, $3 "/s", $4 "/s", $2 == "host" ? "" : $5 " / " $6 }' "$work/rows"
[ -z "$chart" ] || awk -f "$sources/chart.awk" "$work/rows" >"$chart"
