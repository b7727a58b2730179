# scripts/dist.sh sets the variables and runs nfpm in a directory that holds the files named here.
name: karst
version: ${SEMVER}
arch: ${ARCH}
section: net
maintainer: The Karst project
description: Event log that speaks Apache Kafka's protocol, in one static binary
homepage: https://github.com/karstlog/karst
license: Apache-2.0
umask: 0o022
contents:
  - {src: kctl, dst: /usr/bin/kctl}
  - {src: karst-configure, dst: /usr/sbin/karst-configure, file_info: {mode: 0o755}}
  - {src: server.properties, dst: /etc/karst/server.properties, type: config|noreplace}
  - {src: karst.service, dst: /usr/lib/systemd/system/karst.service}
  - {src: man/*, dst: /usr/share/man/man1/}
  - {src: kctl.bash, dst: /usr/share/bash-completion/completions/kctl}
  - {src: kctl.fish, dst: /usr/share/fish/vendor_completions.d/kctl.fish}
  - {src: kctl.zsh, dst: /usr/share/zsh/vendor-completions/_kctl, packager: deb}
  - {src: kctl.zsh, dst: /usr/share/zsh/site-functions/_kctl, packager: rpm}
  - {src: manual, dst: /usr/share/doc/karst, type: tree}
  - {src: LICENSE, dst: /usr/share/doc/karst/copyright}
  - {src: NOTICE, dst: /usr/share/doc/karst/NOTICE}
  - {src: THIRD_PARTY_LICENSES, dst: /usr/share/doc/karst/THIRD_PARTY_LICENSES}
scripts:
  postinstall: postinstall
  preremove: preremove
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd, /usr/bin/setpriv, bash, diffutils, tar]}
