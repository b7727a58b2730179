#!/bin/bash
# Follows docs/iceberg.md through kills of brokers. The test has no network, so this script makes
# the page's downloads for it: the jars of the page's pom, and the page's Python packages.
#   BUILD=dir    where they are kept (default build/iceberg)
set -eu -o pipefail
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-build/iceberg}" && cd "${BUILD:-build/iceberg}" && pwd)

. scripts/tools.sh
need ip iproute2
need_python

need_page_jars "$BUILD" docs/iceberg.md
from_page "$BUILD/venv.sh" docs/iceberg.md '/^python3 -m venv/,/pip install/'
[ "$BUILD/venv/.complete" -nt "$BUILD/venv.sh" ] ||
  (cd "$BUILD" && bash -e venv.sh && touch venv/.complete)

go test -count=1 -timeout 30m -v -run TestIcebergPage ./test/e2e/manual -args -iceberg="$BUILD"
