#!/bin/bash
# Runs clients in Go, C, Python, Node and Java against a broker process, then any external test
# suites. Installs what it needs with the ordinary package clients: Debian's packages, PyPI, npm, Maven, Go modules,
# conda-forge.
#   scripts/interop.sh [regexp of test names]
#   SUITES=dir     the suites; without it they are skipped
#   BUILD=dir      where the clients are kept (default test/interop/build)
set -eu
cd "$(dirname "$0")/.."
BUILD=$(mkdir -p "${BUILD:-test/interop/build}" && cd "${BUILD:-test/interop/build}" && pwd)
[ -z "${SUITES:-}" ] || SUITES=$(cd "$SUITES" && pwd) # fails if there is no such directory
export KCTL=${KCTL:-$PWD/bin/kctl}

. scripts/tools.sh
need kcat kcat
need ip iproute2
need gcc gcc libc6-dev
need_java
need_runtime node nodejs 26
need_python
need chromium chromium fonts-dejavu-core
export CHROMIUM=$(command -v chromium)
export KCAT=$(command -v kcat)
need_seaweed
# Database servers for the SQL sink, which the tests start themselves. Debian's PostgreSQL would start its own, too.
postgres_bin() { compgen -G '/usr/lib/postgresql/*/bin/initdb' | tail -n 1 | xargs -r dirname; }
if [ -z "$(postgres_bin)" ]; then
  guard=/usr/sbin/policy-rc.d
  [ -e $guard ] || { printf '#!/bin/sh\nexit 101\n' >$guard && chmod +x $guard && trap 'rm -f /usr/sbin/policy-rc.d' EXIT; }
  apt-get -qq update && apt-get install -y -qq postgresql >/dev/null
fi
export POSTGRES_BIN=$(postgres_bin)
need mariadbd mariadb-server-core mariadb-client-core
export MARIADB_SERVER=$(command -v mariadbd) MARIADB_INSTALL=$(command -v mariadb-install-db)
[ -n "$POSTGRES_BIN" ] && [ -n "$MARIADB_INSTALL" ] || { echo "PostgreSQL or MariaDB could not be installed"; exit 1; }
need_prometheus

if [ scripts/interop.sh -nt "$BUILD/venv/.complete" ]; then
  python3 -m venv "$BUILD/venv"
  "$BUILD/venv/bin/pip" install -q --disable-pip-version-check kafka-python==3.0.13 \
    'confluent-kafka[avro,json,protobuf]==2.16.2' fastavro==1.16.0 jsonschema==4.26.0 protobuf==7.37.1 \
    grpcio-tools==1.86.1 pytest==9.2.0 duckdb-cli==2.0.1 && touch "$BUILD/venv/.complete"
fi
export PYTHON=$BUILD/venv/bin/python
if [ ! -e "$BUILD/old-venv/.complete" ]; then
  python3 -m venv "$BUILD/old-venv"
  "$BUILD/old-venv/bin/pip" install -q --disable-pip-version-check kafka-python==1.4.7 six && touch "$BUILD/old-venv/.complete"
fi
export OLD_PYTHON=$BUILD/old-venv/bin/python
if [ ! -e "$BUILD/venv-2.0/.complete" ]; then
  python3 -m venv "$BUILD/venv-2.0"
  "$BUILD/venv-2.0/bin/pip" install -q --disable-pip-version-check kafka-python==2.0.3 && touch "$BUILD/venv-2.0/.complete"
fi
export KAFKA_PYTHON_2=$BUILD/venv-2.0/bin/python

mkdir -p "$BUILD/node"
cp test/interop/clients/*.js test/interop/clients/package.json "$BUILD/node/"
# The date pins the indirect dependencies. Move it when package.json gets a newer version.
cmp -s "$BUILD/node/package.json" "$BUILD/node/.complete" ||
  (cd "$BUILD/node" && npm install --before=2027-01-08 --loglevel=error --no-audit --no-fund &&
    cp package.json .complete)
export NODE_CLIENTS=$BUILD/node

# jars DIR POM [RELEASE] downloads the libraries that a file in test/interop/clients names.
jars() {
  [ "$1/.complete" -nt "test/interop/clients/$2" ] && return
  MAVEN_OPTS="${MAVEN_OPTS:-} -XX:+UseSerialGC -XX:TieredStopAtLevel=1" mvn -q -B -f "test/interop/clients/$2" \
    ${3:+-Dkafka="$3"} dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$1"
  touch "$1/.complete"
}
export KAFKA_JARS=$BUILD/jars ZOOKEEPER_KAFKA_JARS=$BUILD/zookeeper-jars OLD_KAFKA_JARS=$BUILD/old-jars
jars "$KAFKA_JARS" pom.xml
for release in 2.8.2 3.9.1; do jars "$ZOOKEEPER_KAFKA_JARS/$release" zookeeper/pom.xml $release; done
for release in 0.10.2.2 0.11.0.3 1.1.1 2.0.1; do jars "$OLD_KAFKA_JARS/$release" old/pom.xml $release; done

# Optimizing SQLite's C code takes far longer than the test that uses it.
export CGO_CFLAGS='-O0 -g0'
[ -x "$KCTL" ] || make build
# From here on, a failure does not keep the other tests from running.
status=0
set +e
trap status=1 ERR
CGO_ENABLED=1 go vet -C test/interop .
# Tests whose names begin with TestLong run only on request, as from .ci/long.
chosen=(-skip ^TestLong)
[ -z "${1:-}" ] || chosen=(-run "$1")
# The tests that run side by side mostly wait.
CGO_ENABLED=1 go test -C test/interop -count=1 -timeout 40m -parallel 3 "${chosen[@]}" ./...
[ -z "${1:-}" ] || exit $status
# These take SeaweedFS in place of the S3 server in their own process, because WEED is set.
go test -count=1 -run 'TestBucketKeepsTheContract|TestRestoreAfterAllDisksAreLost' ./internal/archive/objstore/s3 ./test/e2e/process
go test -count=1 -run TestDeletionsByALifecycleRuleAreDetectedAndRepaired ./test/integration/archive

if [ -z "${SUITES:-}" ]; then
  echo "SUITES is not set, so no outside test suite has run"
  exit $status
fi
scripts/suites.sh "$SUITES"
# The tests of internal/schema/formats cover the expected results of the checks named grid, without the 5,650 calls.
ONLY='^(?!grid)' SECURITY=off REPLICAS=3 scripts/suites.sh "$SUITES" schema-registry.sh
exit $status
