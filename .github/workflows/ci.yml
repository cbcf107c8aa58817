name: CI

on:
  push:
    branches: [main]
  pull_request:
  # These two run the full gate. They ignore the lock files, to find a dependency's new release before a user does.
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    env:
      FULL: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '--full' || '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The gate builds the programs of the latest release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        if: env.FULL
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Install Rust
        # A fixed version, because each release of clippy has new lints.
        run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - name: Let the tests create network namespaces
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Update all dependencies
        if: env.FULL
        run: |
          git ls-files '*Cargo.lock' | while read -r lock; do
            cargo update --manifest-path "${lock%.lock}.toml"
          done
      - run: bash .ci/run ${FULL:+--full}

  # The gate tests the Python package on one interpreter. These are the oldest and the newest that it supports.
  python:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.10", "3.14"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - name: Install Rust
        run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - name: Build the Rust programs that the tests call
        run: cargo build --locked --workspace --bin clusterluck --example beside-python
      - run: python -m pip install ./python 'pytest==9.*' 'pydantic==2.*'
        env:
          MATURIN_PEP517_ARGS: --profile dev
      - run: python -m pytest
        working-directory: python
