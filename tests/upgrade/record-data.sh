#!/usr/bin/env bash
# Records a data directory for tests/it/released.rs: record-data.sh HOST_BINARY OUTPUT.tar.gz
# Run it once for each release. It needs redis-cli and the ports 7379 to 7384.
set -euo pipefail

host=$(realpath "$1")
output=$(realpath "$2")
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; rm -r "$work"' EXIT
cd "$work"

# start NAME PORT [FLAG...]
start() {
  "$host" --name "$1@test" --data "$1" --port "$2" --ring-size 8 --sync always \
    --vnode kv --vnode counter "${@:3}" >"$1.log" 2>&1 &
  until grep -qs '^ready' "$1.log"; do
    kill -0 $!
    sleep 0.1
  done
  rm "$1.log"
}

redis() { redis-cli -p 7379 "$@"; }

commit() {
  "$host" cluster plan
  "$host" cluster commit --wait 60s
}

# write PREFIX: values, tombstones, siblings and a counter.
write() {
  for n in $(seq 0 49); do echo "SET $1:$n value-$n"; done | redis
  for n in $(seq 0 9); do echo "DEL $1:$n"; done | redis
  redis VPUT "$1:siblings" left ''
  redis VPUT "$1:siblings" right ''
  redis INCRBY hits 21
}

start a 7379
node=$!
# Enough changes for a Raft snapshot. The join and the leave are then replayed from the log.
for n in $(seq 510); do "$host" transfers limit $((n % 2 + 2)); done
start b 7382 --join 127.0.0.1:7381
commit
write table
"$host" cluster leave b@test
commit
wait $!

# A clean stop moves the rows into tables. A crash leaves the later ones in the journal.
kill "$node"
wait "$node"
start a 7379
write journal
redis SET table:10 overwritten
redis DEL table:11
"$host" cluster status --format json >cluster.json
redis VGET table:siblings | sed -n 1p >context
kill -KILL $!
wait $! || true

mv a data
tar --sparse --owner=0 --group=0 --exclude=cache -czf "$output" data cluster.json context
