#!/bin/bash
# Prints the licenses and notices of Go and of every module that is linked into a binary. It takes
# them from the module cache, which the build has filled, and fails if a module has no license.
#   scripts/licenses.sh BINARY
set -eu -o pipefail
export LC_ALL=C
linked=$(go version -m "$1")
cache=$(go env GOMODCACHE)

# show NAME DIR [FIND OPTIONS] prints the files below DIR. Some packages have a license of their own.
show() {
  local file
  if ! find -H "$2" -maxdepth 1 -type f -size +0 | grep -iE '/((un)?licen[cs]e|copying)[^/]*$' >/dev/null; then
    echo "$1 has no license in $2" >&2
    exit 1
  fi
  find -H "$2" "${@:3}" -type f | grep -iE '/((un)?licen[cs]e|copying|copyright|notice|patents)[^/]*$' |
    grep -vE '\.go$|/testdata/' | sort | while read -r file; do
    printf '\n======== %s: %s\n\n' "$1" "${file#"$2"/}"
    cat "$file"
  done
}

echo "Karst's binary contains the following software."
echo "The command 'go mod download MODULE@VERSION' fetches the source of a module."
show "Go $(go env GOVERSION)" "$(go env GOROOT)" -maxdepth 1
while read -r kind module version _; do
  [ "$kind" = dep ] || continue
  # The cache spells a capital letter as an exclamation mark and the small letter.
  show "$module@$version" "$cache/$(sed 's/[A-Z]/!&/g' <<<"$module@$version" | tr '[:upper:]' '[:lower:]')"
done <<<"$linked"
