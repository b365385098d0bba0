#!/usr/bin/env bash
# train.sh BINARY: puts an instrumented host under load for a few minutes, on one to three nodes.
# Each process writes its counters when it exits. The compiler treats code that never ran as cold,
# so every path whose speed matters needs a load here. Needs curl, and `make pgo-guests`.
# shellcheck disable=SC1091,SC2154
set -euo pipefail
host=$(realpath "${1:?usage: train.sh BINARY}")
root=$(dirname "$0")/../..
. "$root/tests/nodes.sh"

# bench FLAGS...
bench() {
    "$host" -e "$node_http" bench run --workers 50 --duration 1500ms --out "$work/report" "$@" \
        >"$work/bench.log" 2>&1 || { cat "$work/bench.log" >&2; fail "the load '$*' failed"; }
    rm -rf "$work/report"
}

causal_load() {
    local shape workload pipeline value
    for shape in {write,read}" "{1,16}" 100B" "mixed 16 20B" "mixed 64 1KB" "counter 4 20B" \
        "scan 1 100B"; do
        read -r workload pipeline value <<<"$shape"
        bench --workload "$workload" --pipeline "$pipeline" --value "$value"
    done
}

# commands TEMPLATE...: sends each command without pipelining and with it.
commands() {
    local command pipeline
    for command; do
        for pipeline in 1 16; do
            bench --keys 10000 --pipeline "$pipeline" --command "$command"
        done
    done
}

strong_load() {
    commands "SET key:{key} {value}" "GET key:{key}" "ZADD scores {key} {key}" \
        "DEPOSIT w{key} 100" "STATEMENT w{key}" "TRANSFER w{key} 1 shop"
    requests 5000 "$node_http/v1/services/wallet/commands/DEPOSIT" --data '{"args":["w","1"]}'
    "$host" -e "$node_http" service set wallet --history 1h >/dev/null
    commands "DEPOSIT w{key} 1"
}

# request URL FLAGS...
request() {
    curl --no-progress-meter --fail --noproxy '*' --header 'content-type: application/json' "$@"
}

# requests COUNT URL FLAGS...: curl expands the range in the fragment, which it does not send.
requests() {
    request "$2#[1-$1]" --parallel --fail-early "${@:3}" >/dev/null
}

# field NAME: prints a string field of the JSON on standard input.
field() {
    grep -o "\"$1\":\"[^\"]*" | cut -d '"' -f 4
}

web_load() {
    local api=$node_web/api token slug
    local user='{"user":{"username":"ada","email":"ada@example.com","password":"password"}}'
    local article='{"article":{"title":"Title","description":"d","body":"b","tagList":["tag"]}}'
    token=$(request "$api/users" --data "$user" | field token)
    local signed_in=(--header "authorization: Token $token")
    slug=$(request "$api/articles" "${signed_in[@]}" --data "$article" | field slug)
    requests 200 "$api/articles" "${signed_in[@]}" --data "$article"
    requests 2000 "$api/articles" "${signed_in[@]}"
    requests 10000 "$api/articles/$slug" "${signed_in[@]}"
    requests 5000 "$api/articles/$slug/comments" "${signed_in[@]}" --data '{"comment":{"body":"b"}}'
    requests 500 "$api/articles/$slug/favorite" "${signed_in[@]}" --data '{}'
}

forum_load() {
    local board=$node_web/boards/1 author path
    for author in $(seq 20); do
        request "$node_web/authors" --data '{"id":'"$author"',"name":"Ada","bio":"b"}' >/dev/null
        requests 10 "$board/posts" --data '{"author":'"$author"',"title":"Café","body":"A & B"}'
    done
    for path in "$node_web/hello" "$board/posts/7"; do requests 10000 "$path"; done
    for path in posts page; do requests 1500 "$board/$path"; done
    requests 5000 "$node_web/boards/2/posts" --data '{"author":1,"title":"Title","body":"b"}'
    requests 1000 "$node_web/transfers" --parallel-max 4 --data '{"from":1,"to":2,"amount":1}'
}

# Each request goes to another shelf, so the same documents can be stored many times.
search_load() {
    local id documents='' text
    for id in $(seq 25); do
        text=$(seq -s ' ' -f 'w%g' "$id" "$id" $((id * 150)))
        documents+=',{"id":'$id',"title":"Title","body":"'$text'"}'
    done
    request "$node_web/shelves/[1-200]" --parallel --fail-early --data "[${documents#,}]" >/dev/null
    for text in w3750 w60 w12+w24+w36 %22w12+w24%22; do
        requests 500 "$node_web/search?text=$text"
    done
}

queue_load() {
    requests 5000 "$node_web/jobs" --data '{"n":1}'
}

# serve LOAD NODES FLAGS...: starts a cluster, and runs the function LOAD against its last node.
serve() {
    local load=$1 count=$2 node first='' pids=()
    shift 2
    echo "   $load on $count node(s)"
    clusters=$((clusters + 1))
    for node in $(seq "$count"); do
        start_node "$clusters-$node" "$@" ${first:+--join "$first" --auto-commit}
        first=${first:-$node_http}
        pids+=("$node_pid")
    done
    "$host" -e "$first" cluster wait >/dev/null
    "$load"
    for node in "${pids[@]}"; do stop "$node"; done
}

clusters=0 guests=$root/target/guests causal=(--vnode kv --vnode counter)
serve causal_load 1 "${causal[@]}" --n 1 --storage memory
serve causal_load 1 "${causal[@]}" --n 1
serve causal_load 2 "${causal[@]}" --n 1 --storage memory
serve causal_load 3 "${causal[@]}" --storage memory
for count in 1 3; do
    serve strong_load "$count" --vnode redis --vnode "$guests/wallet.wasm"
done
serve web_load 1 --vnode "$guests/conduit.wasm"
# These are in TypeScript, whose SDK leaves its tables to the host.
uncached=(--web-cache-bytes-max 0)
serve forum_load 1 --vnode "$guests/forum-typescript.wasm"
for count in 1 3; do
    serve forum_load "$count" --vnode "$guests/forum-typescript.wasm" "${uncached[@]}"
done
serve search_load 1 --vnode "$guests/search-typescript.wasm" "${uncached[@]}"
serve queue_load 1 --vnode "$guests/jobs-typescript.wasm"
