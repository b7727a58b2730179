#!/bin/sh
# Builds kctl of a release from git history, once, and prints its path. Compatibility tests run against it.
#   scripts/released.sh COMMIT
# test/internal/proc/releases.go lists the commits.
# The status is 3 if the history is missing.
set -eu
commit=$1
cd "$(dirname "$0")/.."
out=$PWD/build/released-$commit/kctl
if [ ! -x "$out" ]; then
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "The released commit $commit is not in this checkout. In a shallow clone run: git fetch --unshallow" >&2
    exit 3
  fi
  src=$(mktemp -d)
  trap 'rm -rf "$src" "$out.$$"' EXIT
  git archive "$commit" | tar -x -C "$src"
  CGO_ENABLED=0 go build -C "$src" -buildvcs=false -trimpath -o "$out.$$" ./cmd/kctl >&2
  mv "$out.$$" "$out" # tests of several packages may build at once
fi
echo "$out"
