#!/bin/sh
# Runs `kctl serve --data MACHINE/disk/data ...` with the machine's own boot id, in the mount
# namespace that `ip netns exec` has made.
set -e
machine=${3%/disk/data}
mount --no-mtab --bind "$machine/boot_id" /proc/sys/kernel/random/boot_id
read -r kctl <"$machine/binary"
exec "$kctl" "$@"
