#!/bin/bash
# Builds a release: archives, SBOMs, Linux packages, the Helm chart and checksums. Run it as
# `make dist`, which builds bin/kctl and sets LDFLAGS, PLATFORMS, DIST and IMAGE. The version is the
# git tag, or `make dist VERSION=v1.2.3`. Nothing is signed or uploaded.
set -eu -o pipefail
cd "$(dirname "$0")/.."
tree=$PWD
. scripts/tools.sh
need_release_tools
[[ $PLATFORMS != *windows* ]] || need zip zip

# Packages and charts need a semantic version.
SEMVER=$(bin/kctl version -o 'go={{.version}}')
[[ $SEMVER =~ ^[0-9]+\.[0-9]+\.[0-9]+ ]] || SEMVER=0.0.0-g$SEMVER
export SEMVER

mkdir -p "$DIST"
dist=$(cd "$DIST" && pwd)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir "$stage/out"
cp LICENSE internal/schema/proto/NOTICE packaging/linux/* "$stage"
scripts/manual.sh "$stage/manual"
cd "$stage"
"$tree/bin/kctl" man --dir man >/dev/null
gzip -n man/*
for shell in bash fish zsh; do
  "$tree/bin/kctl" completion $shell >kctl.$shell
done

for platform in $PLATFORMS; do
  os=${platform%/*} arch=${platform#*/}
  name=karst_${SEMVER}_${os}_$arch binary=kctl
  [ "$os" != windows ] || binary=kctl.exe
  echo "$name"
  build_for "$platform" "$tree" -ldflags "$LDFLAGS" -o "$stage/$binary" ./cmd/kctl
  "$tree/scripts/licenses.sh" $binary >THIRD_PARTY_LICENSES # platforms link different modules
  cp -R manual "$name"
  cp "$binary" LICENSE NOTICE THIRD_PARTY_LICENSES "$name"
  if [ "$os" = windows ]; then
    (cd "$name" && zip -qr "../out/$name.zip" -- *)
  else
    (cd "$name" && tar -czf "../out/$name.tar.gz" -- *)
  fi
  rm -r "$name"
  SYFT_CHECK_FOR_APP_UPDATE=false syft scan -q "file:$binary" --source-name karst --source-version "$SEMVER" -o "spdx-json=out/$name.spdx.json"
  [ "$os" = linux ] || continue
  for packager in deb rpm; do
    ARCH=$arch nfpm package --packager $packager --target out/ >/dev/null
  done
done
cp -rL "$tree/packaging/chart" chart # rules.yaml is a link
[ -z "$IMAGE" ] || sed -i "/^image:/,/^[a-z]/s|^  repository: .*|  repository: $IMAGE|" chart/values.yaml
helm package chart --version "$SEMVER" --app-version "$SEMVER" --destination out >/dev/null

(cd out && sha256sum -- *) >SHA256SUMS
mv out/* SHA256SUMS "$dist"
echo "the release is in $dist"
