#!/bin/bash
# Follows docs/kubernetes.md on a real Kubernetes with one node, which runs in namespaces of its own
# and pulls no image. Needs root on Debian and micromamba, and installs what is missing.
#   scripts/kubernetes.sh [Page|Upgrade]
#   KCTL_RELEASED_0_8_0=path   kctl of the last release (default: built from git history)
set -eu
cd "$(dirname "$0")/.."
. scripts/tools.sh

# The last five go into the -compat image.
need_packages buildah containerd iproute2 kcat nftables openssl \
  busybox-static ca-certificates curl netcat-openbsd procps

programs=(kubernetes-{server,node,client}=1.34.3 kubernetes-helm=4.2.0
  etcd=3.4.16 coredns=1.8.4 runc=1.4.1 cni-plugins=1.3.0)
prefix=$TOOLS/kubernetes
if [ "$(cat "$prefix/versions" 2>/dev/null)" != "${programs[*]}" ]; then
  command -v micromamba >/dev/null || { echo "install micromamba: Kubernetes comes from conda-forge"; exit 1; }
  rm -rf "$prefix"
  micromamba create -q -y -p "$prefix" -c conda-forge "${programs[@]}" >/dev/null
  echo "${programs[*]}" >"$prefix/versions"
fi

KCTL_RELEASED_0_8_0=${KCTL_RELEASED_0_8_0:-$(scripts/released.sh 3aa8816c)}
export KCTL_RELEASED_0_8_0 PATH=$prefix/bin:$PATH CNI_PATH=$prefix/lib/cni
go test -C packaging -tags kubernetes -count=1 -timeout 60m -v -run "TestKubernetes/${1:-}" .
