#!/bin/bash
# scripts/zones.sh COMMAND... installs Kafka and librdkafka for test/chaos/zones, and runs the command.
#   BUILD=dir      where they are kept (default build/compare)
set -eu
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-build/compare}" && cd "${BUILD:-build/compare}" && pwd)

. scripts/tools.sh
export KAFKA_JARS=$BUILD/kafka PYTHON=$BUILD/venv/bin/python
need_jars "$KAFKA_JARS" test/bench/compare/kafka/pom.xml
need_python
[ -x "$BUILD/venv/bin/pip" ] || python3 -m venv "$BUILD/venv"
"$BUILD/venv/bin/pip" install -q --disable-pip-version-check confluent-kafka==2.16.2
unset GOGC GOMEMLIMIT # the brokers run with their defaults
exec "$@"
