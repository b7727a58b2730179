#!/bin/bash
# Tests the images, the chart, the packages and the README's commands. Needs root on Debian, and installs what is missing.
#   scripts/packaging.sh [regexp of test names]
#   INPUTS=dir            external files, named as in packaging/testdata
#   TEST_PLATFORMS=list   what `make dist` builds in the test (default: each operating system once, and 32-bit Linux)
set -eu
cd "$(dirname "$0")/.."
. scripts/tools.sh
export TEST_PLATFORMS=${TEST_PLATFORMS:-linux/$(go env GOARCH) linux/386 darwin/arm64 windows/amd64}
# Compiling for the other systems is most of the cost, and much of that is optimisation. What the
# tests run is optimised, as in a release: otherwise Go's own runtime crashes now and then on 386.
export CROSS_GCFLAGS='all=-N -l -dwarf=false'

# The last five go into the -compat image.
need_packages buildah iproute2 kcat nftables rpm systemd zip busybox-static ca-certificates curl netcat-openbsd procps
need_release_tools

if [ -n "${INPUTS:-}" ]; then
  INPUTS=$(cd "$INPUTS" && pwd)
else
  echo "INPUTS is not set, so only the project's own files are run"
fi
export INPUTS
# The tests mostly wait, so more of them run at once than there may be cores.
go test -C packaging -count=1 -timeout 30m -parallel 3 ${1:+-run "$1"} .
