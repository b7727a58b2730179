#!/bin/bash
# docker-bases.sh KCTL: imports stand-ins for the Dockerfile's two base images, made of this machine's Debian programs.
# Their `go build` copies the given binary, and their apt-get does nothing.
set -eu -o pipefail
: "${KARST_OWN_DOCKER:?run this under with-docker.sh}"
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
cp "$1" "$root/kctl"
cd "$root"
chmod 755 .
mkdir -p usr/{bin,lib,lib64} etc tmp
ln -s usr/{bin,lib,lib64} .
for program in /usr/bin/{bash,busybox,cp,curl,install,ldd,nc.openbsd,pgrep,xargs}; do
  cp -L --parents -t . "$program" $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*')
done
ln -s bash usr/bin/sh
for applet in $(busybox --list); do [ -e "usr/bin/$applet" ] || ln -s busybox "usr/bin/$applet"; done
cp -rL --parents -t . /usr/share/ca-certificates/mozilla \
  /usr/share/doc/{bash,busybox-static,ca-certificates,curl,libc6,netcat-openbsd,procps}/copyright
printf '#!/bin/sh\n' >usr/bin/apt-get
printf '#!/bin/sh\ncase $1 in build) install -D /kctl /out/kctl ;; env) echo / ;; esac\n' >usr/bin/go
chmod +x usr/bin/{apt-get,go}
echo stand-in >LICENSE
tar -c . | docker import - debian:12-slim
docker tag debian:12-slim golang:1.27
