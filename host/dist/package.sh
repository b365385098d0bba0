#!/usr/bin/env bash
# package.sh BINARY DIRECTORY: writes a tarball and a Debian package of a host binary to DIRECTORY.
set -euo pipefail
umask 022

usage="usage: package.sh BINARY DIRECTORY"
binary=$(realpath -e "${1:?$usage}")
mkdir -p "${2:?$usage}"
out=$(realpath "$2")
cd "$(dirname "$0")/../.."

version=$("$binary" --version | cut -d' ' -f2)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# stage PREFIX NAME ZSH_DIRECTORY: installs the program as NAME, with its completions and documents.
stage() {
    local program=$1/bin/$2 name=$2 share=$1/share zsh=$1/share/zsh/$3
    install -D --strip "$binary" "$program"
    mkdir -p "$share/bash-completion/completions" "$share/fish/vendor_completions.d" "$zsh"
    # clap_complete spells a hyphenated program name in two ways, and then completes no subcommand.
    "$program" completions bash | sed 's/vnode__subcmd__host/vnode__host/' \
        >"$share/bash-completion/completions/$name"
    "$program" completions fish >"$share/fish/vendor_completions.d/$name.fish"
    "$program" completions zsh >"$zsh/_$name"
    "$program" man "$share/man/man1"
    install -D -m 644 -t "$share/doc/vnode-host" LICENSE README.md
}

tarball() {
    local name
    name=vnode-host-$version-$(uname -m)-linux
    stage "$work/$name" host site-functions
    cp -r host/deploy "$work/$name/share/doc/vnode-host/"
    tar -czf "$out/$name.tar.gz" -C "$work" --sort=name --owner=0 --group=0 --numeric-owner "$name"
    echo "== built $out/$name.tar.gz"
}

# The packages of the shared libraries that the staged binary needs.
library_dependencies() (
    cd "$work"
    touch debian/control
    dpkg-shlibdeps -O debian/vnode-host/usr/bin/vnode-host | sed 's/^shlibs:Depends=//'
)

# Debian's bind9-host owns /usr/bin/host and host.1, so the program is called vnode-host here.
deb() {
    local root=$work/debian/vnode-host architecture depends file
    architecture=$(dpkg --print-architecture)
    file=$out/vnode-host_${version}_$architecture.deb
    stage "$root/usr" vnode-host vendor-completions
    gzip -9n "$root"/usr/share/man/man1/*.1
    mv "$root/usr/share/doc/vnode-host/LICENSE" "$root/usr/share/doc/vnode-host/copyright"
    install -D -m 644 -t "$root/usr/lib/systemd/system" host/deploy/systemd/vnode-host.service
    install -D -m 644 host/deploy/systemd/sysusers.conf "$root/usr/lib/sysusers.d/vnode-host.conf"
    install -D -m 644 -t "$root/etc/vnode-host" host/deploy/systemd/config.toml
    install -D host/dist/postinst.sh "$root/DEBIAN/postinst"
    install -D host/dist/prerm.sh "$root/DEBIAN/prerm"
    echo /etc/vnode-host/config.toml >"$root/DEBIAN/conffiles"
    depends=$(library_dependencies)
    cat >"$root/DEBIAN/control" <<CONTROL
Package: vnode-host
Version: $version
Architecture: $architecture
Maintainer: ${DEBFULLNAME:-The vnode-host maintainers} <${DEBEMAIL:-vnode-host@example.invalid}>
Installed-Size: $(du -sk "$root/usr" | cut -f1)
Depends: $depends
Section: database
Priority: optional
Description: distributed host for vnodes written as WebAssembly components
 Runs WebAssembly guests on a ring of partitions in the style of riak_core,
 with replication, handoff and rolling upgrades. Clients use the Redis protocol.
 .
 The command is vnode-host. It is also linked as host, unless another package
 such as bind9-host provides that command.
CONTROL
    dpkg-deb --build --root-owner-group -Zxz "$root" "$file" >/dev/null
    echo "== built $file"
}

rm -f "$out"/vnode-host-*.tar.gz "$out"/vnode-host_*.deb
tarball
if command -v dpkg-shlibdeps >/dev/null; then
    deb
else
    echo "no Debian package was built: install dpkg-dev for that" >&2
fi
