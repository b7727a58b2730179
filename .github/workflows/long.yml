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
        part: [faults, releases, race, sim, mutants, fuzz, packaging]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/long installs Debian's packages, and needs root for network namespaces and loop devices.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades build earlier releases from history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2 # Helm and Syft come from conda-forge
      - run: bash .ci/long ${{ matrix.part }}
