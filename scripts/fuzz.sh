#!/bin/bash
# Runs every fuzz target of the tree for the given time.
#   scripts/fuzz.sh 10s
#   scripts/fuzz.sh --prepare     only compile, into build/fuzz
set -eu -o pipefail
cd "$(dirname "$0")/.."
time=${1:-5s}
corpus=$(go env GOCACHE)/fuzz/$(go list -m)
# What `-fuzz` does, but only for our packages: the libraries need not be compiled once more.
coverage="$(go list -m)/...=-dwarf=false -d=libfuzzer"
out=$(mktemp)
trap 'rm -f "$out"' EXIT

# A real failure names the input that caused it. The fuzzing engine also fails with only "context
# deadline exceeded" if the time expires while it waits for a worker's last result (golang/go#48591).
# That is not a failure of the target, so the run is retried, at most twice.
fuzz() {
  for _ in 1 2 3; do
    (cd "$dir" && "$binary" -test.run '^$' -test.fuzz "^$1\$" -test.fuzztime "$time" -test.fuzzminimizetime 5x \
      -test.parallel 2 -test.fuzzcachedir "$corpus/$dir") >"$out" 2>&1 </dev/null && return 0
    grep -q 'context deadline exceeded' "$out" || return 1
    if grep -q -e 'Failing input' -e 'panic:' "$out"; then return 1; fi
  done
  return 1
}

for dir in $(grep -rlE '^func Fuzz' --include='*_test.go' --exclude-dir=build . | xargs -n1 dirname | sort -u); do
  binary=$PWD/build/fuzz/$dir/fuzz.test
  go test -c -gcflags "$coverage" -o "$binary" "$dir" # links nothing if the file is up to date
  [ "$time" != --prepare ] || continue
  for target in $(grep -hoE '^func Fuzz\w+' "$dir"/*_test.go | cut -c6- | sort -u); do
    fuzz "$target" || { echo "$dir $target failed:"; cat "$out"; exit 1; }
    echo "$dir $target $(grep '^fuzz: ' "$out" | tail -n 1)"
  done
done
