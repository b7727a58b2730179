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

# A finding names the input that it wrote down. The fuzzing engine also fails with nothing but
# "context deadline exceeded" when the time ends while a worker is being asked for its last result
# (golang/go#48591). That says nothing of the target, so the look is taken again, twice at most.
look() {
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
    look "$target" || { echo "$dir $target failed:"; cat "$out"; exit 1; }
    echo "$dir $target $(grep '^fuzz: ' "$out" | tail -n 1)"
  done
done
