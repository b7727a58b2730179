name: long
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part:
          [faults, power-loss, releases, race, scenarios, sim, queue, mutants, fuzz, packaging, systemd, kubernetes,
           docker, soak, soak-mutants, zones, kafka, apache, iceberg, cdc, laptop, nonlinux]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/long installs Debian's packages, and needs root for network namespaces and loop devices.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the tests of upgrades build earlier releases from history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.0.5-0 # Java, Node.js, Python, Helm and Syft come from conda-forge
      - run: bash .ci/long ${{ matrix.part }}
