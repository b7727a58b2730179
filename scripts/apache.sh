#!/bin/bash
# Runs Apache Kafka's own integration tests with `kctl serve` in place of Kafka's brokers, in a
# network namespace of their own. Installs Java, and the tests' jars from Maven Central.
#   scripts/apache.sh [REGEXP]    selects tests by Class.method
#   KCTL=path       the binary to test (default bin/kctl)
#   PEER=kafka      tests Kafka's own brokers instead
#   OUT=dir         has `results` and the logs of failures. A run with the same OUT continues.
#                   Without it, each run begins anew in BUILD/last.
#   RETRY=1         also repeats the selected tests that have failed in OUT; RETRY=all repeats all selected
#   UPDATE=1        writes the counts of a whole run into docs/compatibility.md. Otherwise, a whole
#                   run fails if fewer tests pass than that page states.
#   VERSIONS=4.4.0  runs only the classes of these versions of Kafka
#   CLASSES=file, SKIPS=file    replace the lists in test/apache; SKIPS=/dev/null skips nothing
#   JOBS=4          how many tests run at once
#   BUILD=dir       where the jars are kept (default build/apache)
set -eu -o pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh
need_java
need ip iproute2

filter=${1:-}
PEER=${PEER:-karst}
case $PEER in
karst) KCTL=$(realpath -e "${KCTL:-bin/kctl}") ;;
kafka) ;;
*) echo "PEER must be karst or kafka" && exit 2 ;;
esac
whole=
[ "$PEER" = kafka ] || [ -n "$filter${VERSIONS:-}${CLASSES:-}${SKIPS:-}" ] || whole=yes
CLASSES=$(realpath -e "${CLASSES:-test/apache/classes.txt}")
SKIPS=$(realpath -e "${SKIPS:-test/apache/skips.txt}")
VERSIONS=${VERSIONS:-$(grep -o '^[0-9][0-9.]*' "$CLASSES" | sort -ru)}
BUILD=$(realpath -m "${BUILD:-build/apache}")
[ -n "${OUT:-}" ] || rm -rf "$BUILD/last"
OUT=$(realpath -m "${OUT:-$BUILD/last}")
mkdir -p "$OUT/logs"
touch "$OUT/results"
export KCTL OUT JOBS=${JOBS:-4}

work=$(mktemp -d)
jvm=
trap '[ -z "$jvm" ] || { kill "$jvm" && wait "$jvm"; } || true; rm -rf "$work"' EXIT
# Most of the code runs only a few times, so the optimizing compiler would just take the brokers' CPU.
jvm_flags=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UseDynamicNumberOfCompilerThreads)

# reset_results OUTCOMES moves the selected methods with such a result from `results` to `earlier`.
reset_results() {
  awk -F'[ :/]' -v outcomes="$1" '$1 ~ outcomes { print $2 }' "$OUT/results" |
    { grep -P -- "$filter" || true; } >"$work/again"
  awk -F'[ :/]' -v earlier="$OUT/earlier" '
    FILENAME == ARGV[1] { again[$1]; next }
    $2 in again { print >>earlier; next }
    { print }' "$work/again" "$OUT/results" >"$work/kept"
  mv "$work/kept" "$OUT/results"
}

# prepare VERSION downloads the jars, compiles the adapter and patches Kafka's classes. It sets classpath.
prepare() {
  local libs=$BUILD/$1/libs built
  need_jars "$libs" "test/apache/pom-$1.xml"
  built=$BUILD/$1/$PEER-$(cat test/apache/adapter/*.java "test/apache/pom-$1.xml" | cksum | cut -d' ' -f1)
  classpath=$built/patched:$built/classes:$libs/*
  [ ! -e "$built/.complete" ] || return 0
  javac "${jvm_flags[@]/#/-J}" -proc:none -nowarn -cp "$libs/*" -d "$built/classes" test/apache/adapter/*.java
  java "${jvm_flags[@]}" -cp "$built/classes:$libs/*" adapter.Patch "$PEER" "$built/patched"
  touch "$built/.complete"
}

# run VERSION gives the tests a loopback interface and a working directory in memory.
run() {
  local namespaces=(--net --mount)
  [ "$(id -u)" = 0 ] || namespaces+=(--map-root-user)
  unshare "${namespaces[@]}" sh -ec 'ip link set lo up; mount -t tmpfs tmpfs "$0"; cd "$0"; exec "$@"' "$work" \
    java "${jvm_flags[@]}" -Xms512m -Xmx2g -XX:ReservedCodeCacheSize=160m -ea -Djava.io.tmpdir="$work" \
    -Dlog4j2.configurationFile="$PWD/test/apache/log4j2.properties" \
    -cp "$classpath" adapter.Runner "$1" "$CLASSES" "$SKIPS" "$filter" 2>>"$OUT/jvm.log" &
  jvm=$!
  wait "$jvm" || { jvm= && echo "FAIL: the tests of Kafka $1 ended early; see $OUT/jvm.log" && exit 1; }
  jvm=
}

page=docs/compatibility.md
count() { grep -c "^$1 " "$OUT/results" || true; }
published() { grep -oP "^\| \`$1\` \| \K\d+" $page || { echo "$page has no count for $1" >&2 && false; }; }
outcomes="PASS TOLERATED FAIL INTERNALS DIFFERS KAFKA_FAILS CLIENT_RACE"

# A test that newly needs a tolerance or Kafka's internals does not fail, so only the counts show it.
compare_with_page() {
  local passed tolerated
  passed=$(published PASS)
  tolerated=$(published TOLERATED)
  if (($(count PASS) < passed || $(count PASS) + $(count TOLERATED) < passed + tolerated)); then
    echo "FAIL: $page states that $passed tests pass, and $tolerated more by a tolerance"
    exit 1
  fi
}

update_page() {
  for outcome in $outcomes; do
    sed -i -E "s/^(\| \`$outcome\` \|) [0-9]+/\1 $(count "$outcome")/" $page
  done
}

case ${RETRY:-} in
'') ;;
all) reset_results . ;;
*) reset_results '^FAIL$' ;;
esac
echo "results and logs: $OUT"
for version in $VERSIONS; do
  prepare "$version"
  run "$version"
done

for outcome in $outcomes; do printf '%5d %s\n' "$(count "$outcome")" "$outcome"; done
if grep '^FAIL ' "$OUT/results" | cut -c-300; then exit 1; fi
(($(count PASS) + $(count TOLERATED) > 0)) || { echo "FAIL: no test has passed" && exit 1; }
if [ -z "$whole" ]; then
  echo "this was not the whole list on Karst, so $page was neither checked nor written"
elif [ -n "${UPDATE:-}" ]; then
  update_page
else
  compare_with_page
fi
