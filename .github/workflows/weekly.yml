name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with: { command: check advisories, rust-version: "1.100" }

  list:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "jobs=$(.ci/run jobs | jq --raw-input --null-input --compact-output '[inputs]')" >>"$GITHUB_OUTPUT"

  system:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    # No container, because one job runs containers itself.
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      CHROMIUM: /usr/bin/google-chrome
    steps:
      - uses: actions/checkout@v4
        # The job `upgrade` builds an earlier commit.
        with: { fetch-depth: 0 }
      - uses: dtolnay/rust-toolchain@1.100.1
        with: { components: "clippy, rustfmt" }
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${{ matrix.job }}
