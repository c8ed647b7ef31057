# Runs .ci/run for every change, and all of .ci/release every night. Both scripts install the remaining tools.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 90 || 240 }}
    # The script installs Debian packages as root. Ubuntu has Chromium only as a snap, which a test cannot drive.
    container:
      image: rust:1.100-trixie
      # Fault injection creates network namespaces, and Chromium needs more shared memory than the default.
      options: --init --privileged --shm-size 1g
    steps:
      - run: rustup component add clippy rustfmt
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The package and some tests take the earlier releases from the history.
      - name: Trust the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: astral-sh/setup-uv@v10.3.3
      - name: Install the Python of .python-version, which Debian lacks
        run: |
          uv python install
          echo "UV_PYTHON=$(uv python find)" >> "$GITHUB_ENV"
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      - name: Keep the builds of Rust, geth and wasmd
        uses: actions/cache@v6
        with:
          path: ~/.cache/shared-sequencer-node
          key: builds-${{ runner.arch }}-${{ github.event_name }}-${{ hashFiles('native/**/*.rs', 'native/**/Cargo.*', 'sequencer/node/extensions/execution_clients/geth/connection.py', 'examples/clients/cosmos/go/**') }}
          restore-keys: builds-${{ runner.arch }}-
      - run: .ci/run
      - run: .ci/release
        if: ${{ !cancelled() && (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') }}
