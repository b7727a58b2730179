#!/bin/bash
# Copies the manual into a directory: the README, and every file that its links lead to, directly or
# through other pages. The paths stay, so the links work there, as do the pages that kctl names.
#   scripts/manual.sh DIR
set -eu -o pipefail
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."

# Comments that begin a line are for tests and generators. A pager would show them, and some have
# commands that delete a broker's data.
without_comments() {
  awk '/^```/ && !comment { code = !code }
    /^<!--/ && !code { comment = 1 }
    comment { comment = !/-->/; next }
    NF || code || !blank { print }
    { blank = !NF }' "$1"
}

copy() {
  local link links
  [ -f "$1" ] && [ ! -e "$out/$1" ] || return 0
  install -D -m 644 "$1" "$out/$1"
  [[ $1 == *.md ]] || return 0
  without_comments "$1" >"$out/$1"
  links=$(grep -oE '\]\([^):# ]+[#)]' "$out/$1" | sed -E 's/^..|.$//g' | sort -u) || return 0
  for link in $(cd "$(dirname "$1")" && realpath -sm --relative-to="$OLDPWD" -- $links); do
    copy "$link"
  done
}
copy README.md
