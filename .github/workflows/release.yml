# Builds and tests the release artifacts, and attaches them to the run. For a tag, it also publishes the
# packages, by trusted publishing. CONTRIBUTING.md describes the setup.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # It also builds the wheels and the source distribution.
  test:
    uses: ./.github/workflows/ci.yml

  build:
    # No container, because the job runs containers itself.
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      CHROMIUM: /usr/bin/google-chrome
      # The default base has an older glibc than this runner.
      BASE_IMAGE: gcr.io/distroless/cc-debian13:nonroot
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # It installs mdBook.
      - uses: mamba-org/setup-micromamba@v2
      # npm rejects a package whose repository differs from that of its provenance.
      - run: npm pkg set --prefix clients/javascript "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: .ci/release binary npm image site crates
      - uses: actions/upload-artifact@v4
        with:
          name: weir
          path: target/artifacts
          if-no-files-found: error

  c:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15, windows-2025, windows-11-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    defaults:
      run: { shell: bash }
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.100
      # The script uses `realpath` and `sha256sum` of GNU coreutils.
      - if: runner.os == 'macOS'
        run: brew install coreutils && echo "$(brew --prefix coreutils)/libexec/gnubin" >>"$GITHUB_PATH"
      - run: .ci/release c
      - uses: actions/upload-artifact@v4
        with: { name: "c-${{ matrix.os }}", path: target/artifacts/*.tar.gz, if-no-files-found: error }

  pypi:
    if: github.ref_type == 'tag'
    needs: [test, build, c]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: read, id-token: write }
    steps:
      - uses: actions/download-artifact@v4
        with: { pattern: python-*, path: dist, merge-multiple: true }
      - uses: pypa/gh-action-pypi-publish@release/v1

  crates:
    if: github.ref_type == 'tag'
    needs: [test, build, c]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: read, id-token: write }
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.100
      - uses: rust-lang/crates-io-auth-action@v1
        id: auth
      - run: cargo publish --locked --package weir-solver --package weir-formats
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}

  npm:
    if: github.ref_type == 'tag'
    needs: [test, build, c]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: read, id-token: write }
    steps:
      - uses: actions/download-artifact@v4
        with: { name: weir }
      # Trusted publishing needs npm 11.5.1.
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      - run: npm publish ./weir-solver-*.tgz
