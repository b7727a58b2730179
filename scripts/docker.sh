#!/bin/bash
# Runs docker-compose.yml, the manual's Docker commands and Testcontainers on a real Docker engine,
# which runs in namespaces of its own and pulls no image. Needs bin/kctl, root on Debian and
# micromamba, and installs what is missing.
#   scripts/docker.sh [regexp of subtests]
set -eu
cd "$(dirname "$0")/.."
. scripts/tools.sh

need dockerd docker.io
# The last five go into the -compat image.
need_packages iproute2 kcat busybox-static ca-certificates curl netcat-openbsd procps
need_python

compose=docker-compose=5.5.1 library=testcontainers==4.16.0 prefix=$TOOLS/docker
if [ "$(cat "$prefix/versions" 2>/dev/null)" != "$compose $library" ]; then
  command -v micromamba >/dev/null || { echo "install micromamba: Compose comes from conda-forge"; exit 1; }
  rm -rf "$prefix"
  micromamba create -q -y -p "$prefix" -c conda-forge $compose >/dev/null
  python3 -m venv "$prefix/venv"
  "$prefix/venv/bin/pip" install -q --disable-pip-version-check $library packaging # which it imports, but does not ask for
  echo "$compose $library" >"$prefix/versions"
fi

engine=$(mktemp -d /tmp/karst-docker.XXXX) # short, because it holds a socket
trap 'rm -rf "$engine"' EXIT
mkdir -p "$engine/client/cli-plugins"
ln -s "$prefix/bin/docker-compose" "$engine/client/cli-plugins"
PATH=$prefix/venv/bin:$PATH go test -C packaging -tags docker -count=1 -timeout 30m -v -run "TestDocker/${1:-}" \
  -exec "'$PWD/packaging/testdata/with-docker.sh' $engine" .
