#!/bin/sh
# Stops the service, and removes the link that postinst made unless another package has taken over
# the name.
set -e

if [ "$1" = remove ] && [ -z "$DPKG_ROOT" ] && [ -d /run/systemd/system ]; then
    systemctl disable --now vnode-host.service || true
fi

link=$DPKG_ROOT/usr/bin/host
if [ "$1" = remove ] && [ "$(readlink "$link")" = vnode-host ]; then
    rm "$link"
fi
