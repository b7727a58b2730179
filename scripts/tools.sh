# shellcheck shell=bash
# Functions that install missing programs. Source this file from the root of the tree.
TOOLS=${TOOLS:-$PWD/build/_tools} # the go command skips directories that begin with _
PATH=$PATH:$TOOLS/bin

# need_packages PACKAGE... installs Debian packages unless all of them are installed.
need_packages() {
  [ "$(dpkg-query -s "$@" 2>/dev/null | grep -c '^Status: install ok installed')" != $# ] || return 0
  [ -n "${apt_updated:-}" ] || apt-get -qq update
  apt_updated=yes
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" >/dev/null
}

# need COMMAND PACKAGE... installs Debian packages unless the command exists.
need() {
  command -v "$1" >/dev/null || need_packages "${@:2}"
}

# need_go COMMAND GO_PACKAGE VERSION [CONDA_PACKAGE] installs a Go program into $TOOLS unless the command exists.
# With micromamba it takes conda-forge's build, which saves minutes of compiling.
need_go() {
  command -v "$1" >/dev/null && return
  mkdir -p "$TOOLS/bin"
  if [ -n "${4:-}" ] && command -v micromamba >/dev/null; then
    micromamba create -q -y -p "$TOOLS/$1" -c conda-forge "$4=$3" >/dev/null
    ln -sf "../$1/bin/$1" "$TOOLS/bin/$1"
  else
    GOBIN=$TOOLS/bin go install "$2@v$3"
  fi
}

# has_version COMMAND VERSION reports whether the command is of that release series.
has_version() {
  [[ $("$1" --version 2>/dev/null) =~ ^[^0-9]*"$2"([^0-9]|$) ]]
}

# need_runtime COMMAND CONDA_PACKAGE VERSION puts conda-forge's build first on the PATH, unless the command
# already has that version. Debian's builds are too old.
need_runtime() {
  has_version "$1" "$3" && return
  local prefix=$TOOLS/$2-$3
  if [ ! -x "$prefix/bin/$1" ]; then
    command -v micromamba >/dev/null || { echo "install micromamba, or put $1 $3 on the PATH"; return 1; }
    micromamba create -q -y -p "$prefix" -c conda-forge "$2=$3" >/dev/null
  fi
  PATH=$prefix/bin:$PATH
}

need_python() {
  need_runtime python3 python "$(cat .python-version)"
}

# need_java provides a JDK and Maven. Neither Debian nor conda-forge has this release of Maven.
need_java() {
  need_runtime javac openjdk 25
  has_version mvn 3.10 && return
  local version=3.10.3 sha256=b1700e1b386c37af31b844749c33b478b7074646af6bd7f399eede47538176a1
  local prefix=$TOOLS/apache-maven-$version
  if [ ! -x "$prefix/bin/mvn" ]; then
    need curl curl
    curl -fsS --create-dirs -o "$prefix.tar.gz" \
      "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$version/apache-maven-$version-bin.tar.gz"
    sha256sum --check --quiet <<<"$sha256  $prefix.tar.gz"
    tar -xzf "$prefix.tar.gz" -C "$TOOLS"
  fi
  PATH=$prefix/bin:$PATH
}

# need_prometheus sets PROMETHEUS. The package is only unpacked, because installing it would start a server.
need_prometheus() {
  export PROMETHEUS=$TOOLS/prometheus/usr/bin/prometheus
  [ -x "$PROMETHEUS" ] ||
    (mkdir -p "$TOOLS/prometheus" && cd "$TOOLS/prometheus" && apt-get -qq update && apt-get -qq download prometheus &&
      dpkg --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin && rm prometheus_*.deb)
}

# need_seaweed sets WEED to SeaweedFS, an S3 server, from conda-forge.
need_seaweed() {
  if ! command -v weed >/dev/null; then
    command -v micromamba >/dev/null || { echo "install micromamba, or put SeaweedFS's weed on the PATH"; return 1; }
    mkdir -p "$TOOLS/bin"
    micromamba create -q -y -p "$TOOLS/weed" -c conda-forge seaweedfs=4.18 >/dev/null
    ln -sf ../weed/bin/weed "$TOOLS/bin/weed"
  fi
  WEED=$(command -v weed)
  export WEED
}

# need_jars DIR POM downloads the libraries that a pom file lists.
need_jars() {
  need_java
  [ "$1/.complete" -nt "$2" ] && return
  rm -rf "$1"
  mvn -q -B -f "$2" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$1"
  touch "$1/.complete"
}

# from_page FILE PAGE RANGE saves lines of a page. An unchanged file keeps its time, which need_jars reads.
from_page() {
  local lines
  lines=$(sed -n "$3p" "$2")
  [ "$lines" = "$(cat "$1" 2>/dev/null)" ] || echo "$lines" >"$1"
}

# need_page_jars DIR PAGE downloads the libraries of the pom that a page prints into DIR/lib.
need_page_jars() {
  from_page "$1/pom.xml" "$2" '/^<project>/,/^<\/project>/'
  need_jars "$1/lib" "$1/pom.xml"
}

need_release_tools() {
  need_go helm helm.sh/helm/v4/cmd/helm 4.2.0 kubernetes-helm
  need_go syft github.com/anchore/syft/cmd/syft 1.44.0 syft
  need_go nfpm github.com/goreleaser/nfpm/v2/cmd/nfpm 2.49.1
}

# build_for OS/ARCH DIR ARGS... is `go build` in DIR. CROSS_GCFLAGS applies to other systems.
build_for() {
  local flags=()
  if [ -n "${CROSS_GCFLAGS:-}" ] && [ "${1%/*}" != "$(go env GOHOSTOS)" ]; then
    flags=(-gcflags "$CROSS_GCFLAGS")
  fi
  CGO_ENABLED=0 GOOS=${1%/*} GOARCH=${1#*/} go build -C "$2" "${flags[@]}" "${@:3}"
}
