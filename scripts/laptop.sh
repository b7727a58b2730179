#!/bin/bash
# Simulates on Linux the conditions of developers' laptops. Needs root on Debian, and installs
# what is missing.
#   scripts/laptop.sh [CHECK...]
#   newcomer   `make run` and `make test` under the conditions of a Mac: in a copy without history,
#              without root, with only 127.0.0.1, a soft limit of 256 open files, a long and private
#              TMPDIR behind a symbolic link, a umask of 077, a space in the checkout's path, and
#              another time zone and language. The broker of `make run` runs during the tests.
#   nonlinux   the same, built from the source files for systems other than Linux
#   darwin     all code and tests compile and pass vet for macOS
#   arm64      the tutorial and the quick tests of storage and protocol, under emulation
set -eu -o pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# nonlinux_overlay CHECKOUT DIR writes DIR/overlay.json, with which Go on Linux compiles the source
# files that it would compile on macOS. Tests that read the source still see the real files.
nonlinux_overlay() (
  cd "$1"
  mkdir "$2"
  # The counterparts of these files need system calls of macOS, so the Linux ones stay.
  local kept='^(storage/system|storage/dirstate/boot|internal/util/deadpeer/deadpeer)_' file
  local mentions='(//go:build .*|runtime\.GOOS [!=]= ")linux'
  sources() { find . -name '*.go' "$@" | cut -c 3- | grep -Ev "$kept"; }
  {
    sources '(' -name '*_linux.go' -o -name '*_linux_test.go' ')' | sed 's/$/\t/'
    printf '%s\t%s\n' internal/util/vfs/os_mac.go "$PWD/internal/util/vfs/os_darwin.go"
    for file in $(sources ! -name '*_linux.go' ! -name '*_linux_test.go' | xargs grep -lE "$mentions"); do
      mkdir -p "$2/$(dirname "$file")"
      # TIOCINQ and POLLRDHUP mean on Linux what FIONREAD and POLLHUP mean on macOS.
      sed -E -e "s#$mentions#\\1anotheros#" -e 's/(ioctlQueued =).*/\1 unix.TIOCINQ/' \
        -e 's/(pollPeerClosed =).*/\1 unix.POLLRDHUP/' "$file" >"$2/$file"
      printf '%s\t%s\n' "$file" "$2/$file"
    done
  } | jq -Rn '{Replace: [inputs | split("\t") | {key: "\(env.PWD)/\(.[0])", value: .[1]}] | from_entries}' >"$2/overlay.json"
  go list -overlay "$2/overlay.json" -f '{{.GoFiles}}' ./internal/util/vfs | grep -qw os_other.go
)

nonlinux() {
  need jq jq
  newcomer nonlinux
}

newcomer() {
  need ip iproute2
  need_packages locales tzdata
  go mod download
  local home=$work/${1:-linux} flags tmp=folders/zz/zyxvpxvq6csfxvn_n0000000000000/a-temporary-directory-with-a-long-name/T
  local checkout="$home/My Projects/karst"
  mkdir -p "$checkout" "$home/private/$tmp" "$home/locales" "$work/modules"
  chmod 700 "$home/private/$tmp"
  localedef -i de_DE -f UTF-8 "$home/locales/de_DE.UTF-8"
  ln -s private "$home/var"
  git ls-files -zco --exclude-standard | tar -c --null -T - | tar -C "$checkout" -x
  flags=$(go env GOFLAGS)
  if [ "${1:-}" = nonlinux ]; then
    nonlinux_overlay "$checkout" "$home/overlay"
    flags+=" -overlay=$home/overlay/overlay.json"
  fi
  # The copy of the build cache saves compiling, but its test results come from other conditions.
  cp -R "$(go env GOCACHE)" "$home/cache"
  GOCACHE=$home/cache go clean -testcache
  chown -R nobody "$home"
  chmod 755 "$work"
  # shellcheck disable=SC2016
  unshare --net --mount bash -euc '
    ip link set lo up
    ip addr del 127.0.0.1/8 dev lo
    ip addr add 127.0.0.1/32 dev lo
    mount --bind -o ro "$1" "$2" # the module cache may lie where only root can reach it
    ulimit -Sn 256
    umask 077
    exec setpriv --reuid nobody --regid nogroup --clear-groups env -i -C "${@:3}"' \
    newcomer "$(go env GOMODCACHE)" "$work/modules" "$checkout" \
    HOME="$home" TMPDIR="$home/var/$tmp/" PATH="$(go env GOROOT)/bin:/usr/bin:/bin" GOFLAGS="$flags" \
    TZ=Pacific/Chatham LANG=de_DE.UTF-8 LOCPATH="$home/locales" \
    GOCACHE="$home/cache" GOMODCACHE="$work/modules" GOPROXY=off bash -euc '
    make build
    set -m # gives make and the broker a process group of their own
    make run >"$HOME/broker.log" 2>&1 &
    set +m
    trap "kill -- -$!; wait; cat \"$HOME/broker.log\"" EXIT
    bin/kctl cluster health --wait --timeout 2m
    echo hello | bin/kctl produce greetings
    test "$(bin/kctl consume greetings -s start --exit -o value)" = hello
    large=$(seq -s , 100000) # on Linux, a record of this size is sent with sendfile
    echo "$large" | bin/kctl produce greetings
    test "$(bin/kctl consume greetings -s start --exit -o value | tail -n 1)" = "$large"
    if grep sendfile "$HOME/broker.log"; then exit 1; fi
    make test
    test "$(bin/kctl topic list -o name)" = greetings # no test has used this broker'
}

darwin() {
  # Vet needs no optimised code, which is most of the compiler's work.
  GOOS=darwin GOARCH=arm64 go vet -gcflags='all=-N -l -dwarf=false' ./...
}

arm64() {
  need qemu-aarch64 qemu-user
  need_packages curl iproute2 nftables
  GOARCH=arm64 go build -o "$work/kctl-arm64" ./cmd/kctl
  printf '#!/bin/sh\nexec qemu-aarch64 %s/kctl-arm64 "$@"\n' "$work" >"$work/kctl"
  chmod +x "$work/kctl"
  "$work/kctl" version | grep linux/arm64
  TUTORIAL_KCTL=$work/kctl go test -C packaging -count=1 -run '^TestTutorial$' .
  # The emulator ignores a limit of the address space, and gives SIGBUS no address in the signal's
  # context, where Go reads it on arm64. The hosted workflow runs these tests on real arm64.
  local native=TestNoMappingIfMmapFailsOrAddressSpaceIsLimited
  native+='|TestFileTruncatedDuringTLSWrite|TestFaultInAMappedIndexRebuildsIt'
  GOARCH=arm64 go test -short -count=1 -timeout 30m -exec qemu-aarch64 -skip "$native" ./storage/... ./protocol/...
}

[ $# != 0 ] || set -- newcomer nonlinux darwin arm64
for check; do
  case $check in
    newcomer | nonlinux | darwin | arm64) "$check" ;;
    *)
      echo "no such check: $check; the first lines of $0 list them" >&2
      exit 2
      ;;
  esac
done
