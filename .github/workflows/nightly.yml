name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deep:
    if: vars.SHOAL_CI == 'on'
    uses: ./.github/workflows/run.yml
    with:
      command: .ci/run --lane deep

  advisories:
    if: vars.SHOAL_CI == 'on'
    uses: ./.github/workflows/run.yml
    with:
      command: .ci/run --lane audit
