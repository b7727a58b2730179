#!/bin/bash
# Follows docs/cdc.md through restarts and a kill of brokers, and tests the ACLs of docs/security.md
# with Kafka Streams and Flink. The tests have no network, so this script downloads the jars.
#   BUILD=dir    where they are kept (default build/cdc)
#   RUN=regexp   the tests to run (default: all three)
set -eu -o pipefail
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-build/cdc}" && cd "${BUILD:-build/cdc}" && pwd)

. scripts/tools.sh
need ip iproute2
need curl curl
need jq jq
need_packages postgresql # for its programs; the test starts a server of its own

need_page_jars "$BUILD" docs/cdc.md
for program in streams flink; do
  need_jars "$BUILD/$program" "test/e2e/manual/testdata/$program/pom.xml"
  javac -proc:none -cp "$BUILD/$program/*" -d "$BUILD/$program" "test/e2e/manual/testdata/$program"/*.java
done

go test -count=1 -timeout 45m -v -run "${RUN:-TestCDCPage|TestACLRecipes|TestDoctorUnblocksKafkaStreams}" \
  ./test/e2e/manual -args -cdc="$BUILD"
