# Builds the files of a release, and attaches them to a draft. Publishing it is a manual step of packaging/RELEASING.md.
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

  # Only this job may write, and it runs no code of the checkout or of its dependencies.
  draft:
    needs: files
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release-files
          path: files
      - run: gh release create "$TAG" files/* --draft --verify-tag --title "Shoal ${TAG#v}" --notes "See CHANGELOG.md."
