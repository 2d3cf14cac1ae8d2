name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    # The tests need Chromium from apt. On Ubuntu, Chromium is a snap.
    # The image pins the toolchain of rustfmt and clippy. A rust-toolchain.toml would make every user download it.
    container: rust:1.100.1-trixie
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      - uses: taiki-e/install-action@nextest
      - uses: Swatinem/rust-cache@v2
      # The lints ask Git for the list of scripts, and the checkout belongs to another user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  sdist:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.100
      - uses: Swatinem/rust-cache@v2
      - run: .ci/release sdist
      - uses: actions/upload-artifact@v4
        with: { name: python-sdist, path: target/artifacts/*.tar.gz, if-no-files-found: error }
      - uses: actions/upload-artifact@v4
        with: { name: notices, path: clients/python/LICENSE-THIRD-PARTY, if-no-files-found: error }

  # Tests the solver on each platform, then builds and tests the wheel.
  wheel:
    needs: sdist
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15, windows-2025, windows-11-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    defaults:
      run: { shell: bash }
    steps:
      # The license files of the packages are symbolic links.
      - run: git config --global core.symlinks true
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: notices, path: clients/python }
      - uses: actions/setup-python@v5
        with: { python-version: "3.13" }
      - uses: dtolnay/rust-toolchain@1.100
      - uses: taiki-e/install-action@nextest
      - run: cargo nextest run --locked --cargo-profile checked --package weir-solver --package weir-formats
      - uses: PyO3/maturin-action@v1
        with:
          args: --locked --profile dist --strip --manifest-path clients/python/Cargo.toml --out dist
          manylinux: auto
          rust-toolchain: "1.100"
      - run: pip install dist/*.whl pytest pytest-xdist mypy networkx pandas distributed ipykernel joblib
      - run: pytest --numprocesses auto -m "not system and not server $FILTER" clients/python
        env:
          FILTER: ${{ runner.os == 'Windows' && 'and not posix' || '' }}
          PYTHONUTF8: "1"
      - uses: actions/upload-artifact@v4
        with: { name: "python-${{ matrix.os }}", path: dist, if-no-files-found: error }
