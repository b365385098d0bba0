#!/usr/bin/env bash
# package.sh BINARY DIRECTORY [OTHER_BINARY]...: writes the packages of host binaries to DIRECTORY.
# Each binary gets a tarball, a Debian package, an npm package and a wheel, and npm also gets the
# launcher. BINARY must run on this machine, because it writes the completions and man pages.
set -euo pipefail
umask 022

usage="usage: package.sh BINARY DIRECTORY [OTHER_BINARY]..."
native=$(realpath -e "${1:?$usage}")
mkdir -p "${2:?$usage}"
out=$(realpath "$2")
binaries=("$native")
for other in "${@:3}"; do binaries+=("$(realpath -e "$other")"); done
cd "$(dirname "$0")/../.."
# shellcheck source=host/dist/tools.sh
. host/dist/tools.sh

version=$("$native" --version | cut -d' ' -f2)
summary="Runs a web application as WebAssembly next to its data, on one machine or a cluster"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Python guests link these, so they are the same for every architecture.
python_extensions() (
    export PYTHONPATH=$PWD/guest-sdk/python XDG_CACHE_HOME=$PWD/target/dist-cache
    cd host/dist/extensions
    python3 -B build.py "$work/python"
)

# inspect BINARY: strips it into $work/stripped, and sets the names of its architecture and the
# oldest glibc on which it runs.
inspect() {
    llvm-objcopy --strip-all "$1" "$work/stripped"
    case $(llvm-readobj --file-header "$1") in
        *EM_X86_64*) machine=x86_64 debian=amd64 node=x64 ;;
        *EM_AARCH64*) machine=aarch64 debian=arm64 node=arm64 ;;
        *) echo "$1 is for neither x86-64 nor arm64" >&2 && exit 1 ;;
    esac
    glibc=$({ echo "$GLIBC" && llvm-readobj --version-info "$1" | grep -oP 'GLIBC_\K2\.\d+'; } |
        sort -V | tail -1)
}

# stage_extensions PREFIX: the binary looks for them at this place, from PREFIX/bin.
stage_extensions() {
    install -D -m 644 -t "$1/share/vnode-host/python" "$work"/python/*
}

# stage PREFIX NAME ZSH_DIRECTORY: installs the program as NAME, with its completions and documents.
stage() {
    local program=$work/names/$2 name=$2 share=$1/share zsh=$1/share/zsh/$3
    install -D "$work/stripped" "$1/bin/$name"
    stage_extensions "$1"
    mkdir -p "$work/names"
    ln -sf "$native" "$program"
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
    local name=vnode-host-$version-$machine-linux
    stage "$work/$name" host site-functions
    cp -r host/deploy "$work/$name/share/doc/vnode-host/"
    tar -czf "$out/$name.tar.gz" -C "$work" --sort=name --owner=0 --group=0 --numeric-owner "$name"
}

# Debian's bind9-host owns /usr/bin/host and host.1, so the program is called vnode-host here.
deb() {
    local root=$work/deb-$debian depends="libc6 (>= $glibc)"
    [[ $(llvm-readobj --needed-libs "$work/stripped") != *libgcc_s* ]] || depends+=", libgcc-s1"
    stage "$root/usr" vnode-host vendor-completions
    gzip -9n "$root"/usr/share/man/man1/*.1
    mv "$root/usr/share/doc/vnode-host/LICENSE" "$root/usr/share/doc/vnode-host/copyright"
    install -D -m 644 -t "$root/usr/lib/systemd/system" host/deploy/systemd/vnode-host.service
    install -D -m 644 host/deploy/systemd/sysusers.conf "$root/usr/lib/sysusers.d/vnode-host.conf"
    install -D -m 644 -t "$root/etc/vnode-host" host/deploy/systemd/config.toml
    install -D host/dist/postinst.sh "$root/DEBIAN/postinst"
    install -D host/dist/prerm.sh "$root/DEBIAN/prerm"
    echo /etc/vnode-host/config.toml >"$root/DEBIAN/conffiles"
    cat >"$root/DEBIAN/control" <<CONTROL
Package: vnode-host
Version: $version
Architecture: $debian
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
    dpkg-deb --build --root-owner-group -Zxz "$root" "$out/vnode-host_${version}_$debian.deb" >/dev/null
}

# npm_pack NAME MEMBERS: packs the folder $work/NAME, whose package.json also gets these members.
npm_pack() {
    install -m 644 -t "$work/$1" LICENSE host/dist/README.md
    cat >"$work/$1/package.json" <<JSON
{
  "name": "$1",
  "version": "$version",
  "description": "$summary",
  "license": "Apache-2.0",
  $2
}
JSON
    npm pack --silent --pack-destination "$out/npm" "$work/$1" >/dev/null
}

npm_binary() {
    local name=vnode-host-linux-$node
    install -D "$work/stripped" "$work/$name/bin/vnode-host"
    stage_extensions "$work/$name"
    npm_pack "$name" '"os": ["linux"], "cpu": ["'"$node"'"], "libc": ["glibc"], "preferUnplugged": true'
}

npm_launcher() {
    install -D -t "$work/vnode-host" host/dist/npm/launcher.js
    npm_pack vnode-host '"type": "module", "engines": { "node": ">=26" },
  "bin": { "vnode-host": "launcher.js" },
  "optionalDependencies": {
    "vnode-host-linux-arm64": "'"$version"'", "vnode-host-linux-x64": "'"$version"'"
  }'
}

# pip installs `scripts` into the environment's bin, and `data` into the environment itself.
python_wheel() {
    local root=$work/wheel-$machine name=vnode_host-$version
    install -D "$work/stripped" "$root/$name.data/scripts/vnode-host"
    stage_extensions "$root/$name.data/data"
    install -D -m 644 -t "$root/$name.dist-info/licenses" LICENSE
    cat - host/dist/README.md >"$root/$name.dist-info/METADATA" <<METADATA
Metadata-Version: 2.4
Name: vnode-host
Version: $version
Summary: $summary
License-Expression: Apache-2.0
License-File: LICENSE
Requires-Python: >=3.11
Description-Content-Type: text/markdown

METADATA
    cat >"$root/$name.dist-info/WHEEL" <<WHEEL
Wheel-Version: 1.0
Generator: package.sh
Root-Is-Purelib: false
Tag: py3-none-manylinux_${glibc/./_}_$machine
WHEEL
    wheel pack --dest-dir "$out" "$root" >/dev/null
}

rm -rf "$out"/vnode-host-*.tar.gz "$out"/vnode-host_*.deb "$out"/vnode_host-*.whl \
    "$out"/npm/vnode-host-*.tgz
mkdir -p "$out/npm"
python_extensions
npm_launcher
for binary in "${binaries[@]}"; do
    inspect "$binary"
    tarball
    npm_binary
    python_wheel
    if command -v dpkg-deb >/dev/null; then
        deb
    else
        echo "no Debian package was built: install dpkg for that" >&2
    fi
    echo "== built the packages for $machine with glibc $glibc in $out"
done
