#!/bin/bash
# Builds a release: archives, SBOMs, Linux packages, the Helm chart and checksums. Run it as `make dist`, which sets
# VERSION, LDFLAGS, PLATFORMS and DIST.
set -eu -o pipefail
cd "$(dirname "$0")/.."
tree=$PWD
. scripts/tools.sh
need_release_tools
[[ $PLATFORMS != *windows* ]] || need zip zip

# Packages and charts need a semantic version; an untagged commit has none.
SEMVER=${VERSION#v}
[[ $SEMVER =~ ^[0-9]+\.[0-9]+\.[0-9]+ ]] || SEMVER=0.0.0-g$VERSION
export SEMVER

mkdir -p "$DIST"
dist=$(cd "$DIST" && pwd)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir "$stage/out"
cp LICENSE schema/proto/NOTICE README.md packaging/linux/* "$stage"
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
  if [ "$os" = windows ]; then
    zip -q "out/$name.zip" $binary LICENSE NOTICE README.md
  else
    tar -czf "out/$name.tar.gz" $binary LICENSE NOTICE README.md
  fi
  SYFT_CHECK_FOR_APP_UPDATE=false syft scan -q "file:$binary" --source-name karst --source-version "$SEMVER" -o "spdx-json=out/$name.spdx.json"
  [ "$os" = linux ] || continue
  for packager in deb rpm; do
    ARCH=$arch nfpm package --packager $packager --target out/ >/dev/null
  done
done
helm package "$tree/packaging/chart" --version "$SEMVER" --app-version "$SEMVER" --destination out >/dev/null

(cd out && sha256sum -- *) >SHA256SUMS
mv out/* SHA256SUMS "$dist"
echo "the release is in $dist"
