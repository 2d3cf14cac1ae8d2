# Builds and tests the release artifacts, and attaches them to the run. Publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    # No container, because the job runs containers itself.
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: "1.95"
      CHROMIUM: /usr/bin/google-chrome
      # The default base has an older glibc than this runner.
      BASE_IMAGE: gcr.io/distroless/cc-debian13:nonroot
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # It installs mdBook.
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/release
      - uses: actions/upload-artifact@v4
        with:
          name: weir
          path: target/dist
          if-no-files-found: error
