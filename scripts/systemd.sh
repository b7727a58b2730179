#!/bin/bash
# Follows docs/cluster.md on Debian machines that boot systemd in
# namespaces. Needs root on Debian, and installs what is missing.
#   scripts/systemd.sh [regexp of tests]
set -eu -o pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh
need_packages debootstrap iproute2 kcat procps

# The root file system of a machine. The go command skips directories that begin with _.
debian=$TOOLS/debian
if [ ! -d "$debian" ]; then
  rm -rf "$debian.new"
  mkdir -p "$debian.new"
  debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,sudo bookworm "$debian.new" >/dev/null
  chroot "$debian.new" useradd --create-home --uid 1000 ops
  echo 'ops ALL=(ALL) NOPASSWD: ALL' >"$debian.new/etc/sudoers.d/ops"
  systemctl --quiet --root "$debian.new" mask apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer \
    e2scrub_reap.service fstrim.timer console-getty.service
  mv "$debian.new" "$debian"
fi

dist=$(mktemp -d)
trap 'rm -rf "$dist"' EXIT
arch=$(go env GOARCH)
make --no-print-directory dist VERSION=v0.9.0 PLATFORMS="linux/$arch" DIST="$dist"
KCTL=$PWD/bin/kctl SYSTEMD_ROOT=$debian SYSTEMD_PACKAGE=$dist/karst_0.9.0_$arch.deb KARST_NO_SKIP=1 \
  go test -count=1 -v -vet=off -timeout 30m -tags ostest -run "${1:-^TestClusterPage}" ./test/e2e/manual
