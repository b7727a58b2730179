#!/bin/bash
# Measures the mirror beside MirrorMaker 2, from one Apache Kafka. Installs Java and Kafka's jars.
#   scripts/compare.sh [flags of go test and of test/compare]
#   BUILD=dir      where the jars are kept (default build/compare)
set -eu
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-build/compare}" && cd "${BUILD:-build/compare}" && pwd)

. scripts/tools.sh
need java openjdk-17-jdk-headless
need mvn maven
export KAFKA_JARS=$BUILD/jars
if [ ! "$KAFKA_JARS/.complete" -nt test/compare/pom.xml ]; then
  rm -rf "$KAFKA_JARS"
  mvn -q -B -f test/compare/pom.xml dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$KAFKA_JARS"
  touch "$KAFKA_JARS/.complete"
fi
unset GOGC GOMEMLIMIT # the brokers run with their defaults
go test -tags compare -count=1 -timeout 30m -v ./test/compare "$@"
