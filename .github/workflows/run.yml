# Runs one command as the CI steps expect it: as root on Debian, with namespaces, Rust, Node.js, micromamba and all commits.
name: run

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      upload:
        description: A directory to keep as an artifact
        type: string

jobs:
  run:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # Caches are saved in reverse order, and this one first deletes all other files in `target`. Released files are built
      # without it.
      - if: ${{ !inputs.upload }}
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ inputs.command }}
          cache-on-failure: true
      # The upgrade tests build the newest release once.
      - uses: actions/cache@v6
        with:
          path: target/releases/*/shoal
          key: releases-${{ hashFiles('.ci/release') }}-${{ inputs.command }}
      - run: git config --global --add safe.directory '*' && rustup component add clippy llvm-tools rustfmt
      - run: rustup target add aarch64-unknown-linux-gnu aarch64-apple-darwin
      - run: ${{ inputs.command }}
      - if: inputs.upload
        uses: actions/upload-artifact@v7
        with:
          name: release-files
          path: ${{ inputs.upload }}
          if-no-files-found: error
