#!/usr/bin/env bash
# check-first-app.sh DIRECTORY: follows a new user from the npm package or the wheel in DIRECTORY to
# an account in their own application. The PATH has only Node and npm, or only Python.
# shellcheck disable=SC1091,SC2154
set -euo pipefail

repository=$(realpath "$(dirname "$0")/..")
packages=$(realpath -e "${1:?usage: check-first-app.sh DIRECTORY}")
. "$repository/tests/nodes.sh"
"$repository/tests/npm-install.sh" dashboard
platform=linux-$(node --print process.arch)

# as_user COMMAND...: runs with the user's PATH. The caches of npm and pip are kept, and the host's
# own are empty.
user=(env "XDG_CACHE_HOME=$work/cache" "PIP_CACHE_DIR=$(python3 -m pip cache dir)")
as_user() {
    "${user[@]}" "PATH=$home/bin" "$@" >"$work/user.log" 2>&1 ||
        { cat "$work/user.log" >&2; fail "'$*' failed"; }
}

# begin LANGUAGE PROGRAM...: gives the user a shell and these programs, and starts the stopwatch.
begin() {
    echo "== a first application in $1"
    home=$work/$1
    mkdir -p "$home/bin"
    ln -s "$(command -v sh)" "${@:2}" "$home/bin"
    cd "$home"
    SECONDS=0
}

first_application() {
    as_user vnode-host new app --lang "$1" --template web
    host=$home/bin/vnode-host
    mkdir "$home/mail"
    start_node "$1-node" --mail-inbox "$home/mail"
    as_user vnode-host deploy app --endpoint "$node_http"
    VNODE_MAIL_INBOX=$home/mail node "$repository/tests/dashboard/sign-up.js" "$node_web"
    echo "   installed, created, deployed and signed up in $SECONDS s"
}

# The launcher must be indistinguishable from the binary.
check_launcher() {
    local code=0 other
    kill -TERM "$node_pid"
    wait "$node_pid" || fail "SIGTERM did not drain the node through the launcher"
    ! curl --silent --noproxy '*' "$node_http/healthz" || fail "the node has outlived its launcher"
    "$host" no-such-command 2>/dev/null || code=$?
    [ "$code" = 2 ] || fail "the launcher turned exit code 2 into $code"
    start_node killed
    kill -KILL "$(pgrep --parent "$node_pid")"
    wait "$node_pid" 2>/dev/null || code=$?
    [ "$code" = 137 ] || fail "the launcher turned SIGKILL into exit code $code"
    start_node orphaned
    started="$started $(pgrep --parent "$node_pid")"
    kill -KILL "$node_pid"
    timeout 30 sh -c "while curl --silent --noproxy '*' $node_http/healthz; do sleep 0.1; done" \
        >/dev/null || fail "the node has outlived its killed launcher"
    other="data:text/javascript,Object.defineProperty(process, 'platform', { value: 'win32' })"
    [[ $(node --import "$other" "$host" 2>&1) == *"no binary for win32"*WSL* ]] ||
        fail "the launcher does not explain an unsupported platform"
}

begin typescript "$(node --print process.execPath)" "$(command -v npm)"
as_user npm install --global --offline --prefix "$home" \
    "$packages"/npm/vnode-host-{[0-9],"$platform"-}*.tgz
first_application typescript
as_user npm --prefix app test
check_launcher

begin python
"$(python3 -c 'import sys; print(sys.executable)')" -m venv "$home"
as_user pip install --no-index --find-links "$packages" vnode-host
first_application python
(cd app && as_user .venv/bin/pytest)
echo "== pydantic, without Rust"
sed -i 's/^dependencies = \[/&"pydantic", "jiter"/' app/pyproject.toml
cat >>app/src/app.py <<'PYTHON'

import jiter
import pydantic

NUMBER = pydantic.TypeAdapter(int)


@service.procedure
async def double(text: str) -> int:
    """Parses and validates with native code"""
    return 2 * NUMBER.validate_python(jiter.from_json(text.encode()))
PYTHON
as_user vnode-host deploy app --endpoint "$node_http" --all-at-once --soak 0s
[[ $("$host" -e "$node_http" call double 21) == *42 ]] || fail "pydantic does not work"
echo "== both first applications work"
