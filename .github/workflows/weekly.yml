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
        with: { command: check advisories, rust-version: "1.95" }

  system:
    # No container, because the job runs containers itself.
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      CHROMIUM: /usr/bin/google-chrome
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.95
        with: { components: "clippy, rustfmt" }
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run system
