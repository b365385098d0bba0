#!/bin/sh
# Removes the link that postinst made, unless another package has taken over the name.
set -e

link=$DPKG_ROOT/usr/bin/host
if [ "$1" = remove ] && [ "$(readlink "$link")" = vnode-host ]; then
    rm "$link"
fi
