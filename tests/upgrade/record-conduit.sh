#!/usr/bin/env bash
# Records the rows of a released Conduit, and its answers, for tests/it/web/conduit.rs:
#   record-conduit.sh HOST_BINARY CONDUIT.wasm OUTPUT_FOLDER [FIRST_PORT]
set -euo pipefail

host=$1 output=$3 port=${4:-7379}
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -r "$work"' EXIT
"$host" --data "$work/data" --port "$port" --ring-size 8 --vnode "$2" >"$work/log" 2>&1 &
until grep -qs '^ready' "$work/log"; do
  kill -0 $!
  sleep 0.1
done

# send TOKEN METHOD PATH [BODY]
send() {
  curl -sSfg -X "$2" "127.0.0.1:$((port + 3))/api$3" ${1:+-H "authorization: Token $1"} ${4:+-d "$4"}
  echo
}

register() {
  local user='{"username":"'$1'","email":"'$1'@example.com","password":"a password"}'
  send '' POST /users '{"user":'"$user"'}' | sed 's/.*"token":"\([^"]*\)".*/\1/'
}

# publish TOKEN TITLE TAGS
publish() {
  local article='{"title":"'$2'","description":"About","body":"Text","tagList":['$3']}'
  send "$1" POST /articles '{"article":'"$article"'}'
}

ada=$(register ada) bob=$(register bob) eve=$(register eve)
{
  publish "$ada" one '"sun","{air}"'
  publish "$bob" two '"sun"'
  publish "$ada" three ''
  publish "$bob" gone '"rain"'
  send "$bob" DELETE /articles/gone-2-2
  send "$ada" PUT /user '{"user":{"bio":"Counts"}}'
  send "$eve" POST /profiles/ada/follow
  send "$eve" POST /articles/two-2-1/favorite
  send "$eve" POST /articles/one-1-1/favorite
  send "$bob" POST /articles/one-1-1/comments '{"comment":{"body":"Fine"}}'
} >/dev/null

mkdir -p "$output"
for path in /articles{,/feed,/one-1-1,/one-1-1/comments} /profiles/ada /tags \
  '/articles?'{tag=sun,tag=%7Bair%7D,tag=rain,author=ada,favorited=eve,'tag=sun&author=bob'}; do
  echo "/api$path $(send "$eve" GET "$path")"
done >"$output/answers.txt"
"$host" --endpoint "127.0.0.1:$((port + 1))" export conduit >"$output/export.jsonl"
