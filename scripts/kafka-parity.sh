#!/bin/bash
# Gives the same command lines and configurations to Apache Kafka and to Karst, and compares the
# results. Installs Java, and Kafka's jars from Maven Central.
#   scripts/kafka-parity.sh [-update]    -update also records Kafka's results for `make test`
#   BUILD=dir                            where the jars are kept (default test/interop/build)
set -eu
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-test/interop/build}" && cd "${BUILD:-test/interop/build}" && pwd)

. scripts/tools.sh
export KAFKA_JARS=$BUILD/jars
need_jars "$KAFKA_JARS" test/interop/clients/pom.xml
go test -count=1 -timeout 40m -v ./cmd/kctl/internal/kafkatools -run AsKafkasDo -kafka "$@"
go test -count=1 ./internal/node/configload -run TestConfigurationsAreInterpretedAsInKafka -kafka "$@"
