# Builds the files of a release. Publishing them is a manual step of packaging/RELEASING.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  lane:
    if: vars.SHOAL_CI == 'on'
    strategy:
      fail-fast: false
      matrix:
        lane: [shipped, others, systems, seeds]
    uses: ./.github/workflows/run.yml
    with:
      command: .ci/run --lane ${{ matrix.lane }}

  files:
    needs: lane
    uses: ./.github/workflows/run.yml
    with:
      command: .ci/install rpmbuild:rpm podman jq && .ci/arm64 && .ci/cross packaging/build target/release-files
      upload: target/release-files
