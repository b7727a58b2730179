# A tag such as v0.9.0 makes a draft release and pushes the images. docs/development.md has the steps.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read
defaults:
  run:
    shell: bash # with pipefail
jobs:
  govulncheck:
    uses: ./.github/workflows/govulncheck.yml

  files:
    needs: govulncheck
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      id-token: write
      attestations: write
    outputs:
      image: ${{ steps.names.outputs.image }}
      version: ${{ steps.names.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the notes are made from history
          persist-credentials: false
      - name: Check that the tag is the version which the source expects
        id: names
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "const nextVersion = \"$version\"" cmd/kctl/version.go
          echo "version=$version" >>"$GITHUB_OUTPUT"
          echo "image=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"
      # The container has none of the runner's tools, so the build installs those that it pins.
      - name: Build the archives, the packages and the chart
        env:
          VERSION: ${{ steps.names.outputs.version }}
          IMAGE: ${{ steps.names.outputs.image }}
        run: |
          docker run --rm -v "$PWD:/src" -w /src -e VERSION -e IMAGE golang:1.27-bookworm \
            sh -ec 'git config --global --add safe.directory /src; make dist'
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-checksums: dist/SHA256SUMS
      - name: Make the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          # Release 0.8.0 has no tag.
          previous=$(git describe --tags --abbrev=0 --match 'v[0-9]*' HEAD^ || echo 3aa8816c)
          {
            echo "Before an upgrade, read docs/upgrade.md of this version. The commits since $previous:"
            echo
            git log --no-merges --max-count=1000 --format='- %s' "$previous..HEAD" | sort
          } >"$RUNNER_TEMP/notes.md"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" \
            --notes-file "$RUNNER_TEMP/notes.md" dist/*

  # The Dockerfile does not cross-compile, so each processor builds its own images.
  images:
    needs: files
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      contents: read
      packages: write
    env:
      IMAGE: ${{ needs.files.outputs.image }}
      VERSION: ${{ needs.files.outputs.version }}
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Build, try and push both images
        run: |
          for target in plain compat; do
            tag=$IMAGE:$VERSION-$target-$ARCH
            docker build --target "$target" --tag "$tag" --build-arg VERSION \
              --build-arg COMMIT="$(git rev-parse --short=12 HEAD)" --build-arg DATE="$(git log -1 --format=%cI)" \
              --label org.opencontainers.image.source="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
            test "$(docker run --rm "$tag" version -o json | jq -r .version)" = "$VERSION"
            docker push "$tag"
          done

  manifests:
    needs: [files, images]
    strategy:
      matrix:
        include:
          - {target: plain, suffix: ""}
          - {target: compat, suffix: -compat}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      packages: write
      id-token: write
      attestations: write
    steps:
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Give the images of both processors one tag
        id: manifest
        env:
          TAG: ${{ needs.files.outputs.image }}:${{ needs.files.outputs.version }}
          TARGET: ${{ matrix.target }}
          SUFFIX: ${{ matrix.suffix }}
        run: |
          docker buildx imagetools create --tag "$TAG$SUFFIX" "$TAG-$TARGET-amd64" "$TAG-$TARGET-arm64"
          digest=$(docker buildx imagetools inspect "$TAG$SUFFIX" --format '{{json .Manifest}}' | jq -er .digest)
          echo "digest=$digest" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ needs.files.outputs.image }}
          subject-digest: ${{ steps.manifest.outputs.digest }}
          push-to-registry: true
          create-storage-record: false
