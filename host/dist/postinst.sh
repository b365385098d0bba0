#!/bin/sh
# Links `host` to vnode-host if the name is free. The package does not own the link, so dpkg simply
# replaces it when the DNS tool of the same name is installed later.
set -e

link=$DPKG_ROOT/usr/bin/host
if [ ! -e "$link" ] && [ ! -L "$link" ]; then
    ln -s vnode-host "$link"
elif [ "$(readlink "$link")" != vnode-host ]; then
    echo "/usr/bin/host is another program and stays as it is; run vnode-host instead."
fi

# The unit's user. The unit is neither enabled nor restarted: a cluster upgrades one node at a time.
if [ -z "$DPKG_ROOT" ] && command -v systemd-sysusers >/dev/null; then
    systemd-sysusers vnode-host.conf
    [ ! -d /run/systemd/system ] || systemctl daemon-reload || true
fi
