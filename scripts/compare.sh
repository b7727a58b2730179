#!/bin/bash
# Runs the measurements of test/bench/compare. Installs Java, kcat, and Kafka's jars from Maven Central.
#   scripts/compare.sh [flags of go test and of test/bench/compare]
#   scripts/compare.sh -run 'Tiering|Backup'     only the object store benchmarks; it needs 35 GB of disk
#   -page FILE     also writes the comparison tables into that page and the README
#   BUILD=dir      where the jars are kept (default build/compare)
#   TMPDIR=dir     where the brokers' data is; the writes of its block device are counted
set -eu
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-build/compare}" && cd "${BUILD:-build/compare}" && pwd)

. scripts/tools.sh
need kcat kcat
need ip iproute2
need nft nftables
need mkfs.xfs xfsprogs
export KAFKA_JARS=$BUILD/kafka MIRROR_MAKER_JARS=$BUILD/mirrormaker
need_jars "$KAFKA_JARS" test/bench/compare/kafka/pom.xml
need_jars "$MIRROR_MAKER_JARS" test/bench/compare/mirrormaker/pom.xml
unset GOGC GOMEMLIMIT # the brokers run with their defaults
go test -tags compare -count=1 -timeout 150m -v ./test/bench/compare "$@"
