#!/usr/bin/env bash
# Installs the host in a temporary directory, as a user would, and runs it there.
#   check-install.sh packages DIRECTORY   the tarball and the Debian package in DIRECTORY
#   check-install.sh cargo                `cargo install --git` of the last commit
# shellcheck disable=SC1091,SC2154
set -euo pipefail

repository=$(realpath "$(dirname "$0")/..")
. "$repository/tests/nodes.sh"

# check_program BINARY: it serves the built-in kv guest and creates a complete guest project.
check_program() {
    local file
    host=$1
    cd "$(mktemp -d -p "$work")"
    rm -rf "$work/node"
    start_node node --vnode kv
    "$host" -e "$node_http" call set greeting hello >/dev/null
    [[ $("$host" -e "$node_http" call get greeting) == *hello* ]] || fail "kv lost a value"
    stop "$node_pid"

    "$host" new demo >/dev/null
    for file in Cargo.toml src/lib.rs guest-sdk/src/lib.rs guest-sdk/wit/world.wit; do
        [ -s "demo/$file" ] || fail "'host new' did not write $file"
    done
}

# check_files PREFIX NAME: the binary is stripped, and comes with completions and documents.
check_files() {
    local pattern
    [[ $(readelf --sections "$1/bin/$2") != *.symtab* ]] || fail "$1/bin/$2 is not stripped"
    for pattern in "bash-completion/completions/$2" "fish/*/$2.fish" "zsh/*/_$2" "man/man1/$2.1*" \
        "man/man1/$2-cluster-join.1*" doc/vnode-host/README.md; do
        compgen -G "$1/share/$pattern" >/dev/null || fail "$1/share/$pattern is missing"
    done
    grep -rq "Apache License" "$1/share/doc/vnode-host" || fail "the licence is missing in $1"
    [ "$(complete_join "$1" "$2")" = join ] || fail "bash does not complete '$2 cluster jo'"
}

# complete_join PREFIX NAME: prints what bash offers for `NAME cluster jo`.
complete_join() (
    set +eu
    # shellcheck disable=SC1090
    . "$1/share/bash-completion/completions/$2"
    COMP_WORDS=("$2" cluster jo) COMP_CWORD=2
    "_${2//-/__}" "$2" jo cluster
    echo "${COMPREPLY[*]}"
)

check_tarball() {
    echo "== $1"
    mkdir "$work/prefix"
    tar -xzf "$1" -C "$work/prefix" --strip-components=1
    check_files "$work/prefix" host
    check_program "$work/prefix/bin/host"
}

# Runs dpkg on an empty system in $work/root, where no libraries are registered.
test_dpkg() {
    mkdir -p "$work/root/var/lib/dpkg"
    PATH=$PATH:/usr/sbin:/sbin dpkg --root="$work/root" --log="$work/dpkg.log" \
        --force-depends,not-root,script-chrootless "$@" >"$work/dpkg.out" 2>&1 ||
        { cat "$work/dpkg.out" >&2; fail "dpkg $* failed"; }
}

# Builds $work/dns.deb, which has the same paths as bind9-host.
build_dns_package() {
    mkdir -p "$work"/dns/{usr/bin,usr/share/man/man1}
    mkdir -m 755 "$work/dns/DEBIAN"
    echo dns | tee "$work/dns/usr/bin/host" >"$work/dns/usr/share/man/man1/host.1.gz"
    printf '%s\n' "Package: dns" "Version: 1" "Architecture: all" "Maintainer: tests" \
        "Description: stand-in for bind9-host" >"$work/dns/DEBIAN/control"
    dpkg-deb --build --root-owner-group "$work/dns" "$work/dns.deb" >/dev/null
}

check_deb() {
    local usr=$work/root/usr
    echo "== $1"
    test_dpkg --install "$1"
    check_files "$usr" vnode-host
    check_program "$usr/bin/host"
    [ -f "$usr/lib/systemd/system/vnode-host.service" ] || fail "the package has no systemd unit"
    "$usr/bin/host" config check "$work/root/etc/vnode-host/config.toml" >/dev/null
    test_dpkg --remove vnode-host
    [ ! -L "$usr/bin/host" ] || fail "removing the package left /usr/bin/host behind"

    echo "== the same, next to the DNS tool"
    build_dns_package
    test_dpkg --install "$1"
    test_dpkg --install "$work/dns.deb"
    grep -qx dns "$usr/bin/host" || fail "the DNS tool did not take over /usr/bin/host"
    check_program "$usr/bin/vnode-host"
    test_dpkg --remove vnode-host
    grep -qx dns "$usr/bin/host" || fail "removing the package removed the DNS tool"
    test_dpkg --install "$1"
    grep -qx dns "$usr/bin/host" || fail "installing the package replaced the DNS tool"
}

check_cargo_install() {
    echo "== cargo install --git file://$repository"
    cd "$work"
    "${CARGO:-cargo}" install --locked --git "file://$repository" --root "$work/prefix" host
    [ "$(ls "$work/prefix/bin")" = host ] || fail "cargo installed more than host"
    check_program "$work/prefix/bin/host"
}

case ${1-}:$# in
    packages:2)
        packages=$(realpath -e "$2")
        check_tarball "$packages"/*.tar.gz
        check_deb "$packages"/*.deb
        ;;
    cargo:1) check_cargo_install ;;
    *) fail "usage: check-install.sh packages DIRECTORY | cargo" ;;
esac
echo "== the installed host works"
