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
      - name: Install Python and the components of Rust
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends python3 python3-pip python3-venv
          rustup component add clippy rustfmt
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # Some tests take an earlier release from the history.
      - name: Trust the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - name: Keep the builds of Rust, geth and wasmd
        uses: actions/cache@v4
        with:
          path: ~/.cache/shared-sequencer-node
          key: builds-${{ runner.arch }}-${{ github.event_name }}-${{ hashFiles('native/**/*.rs', 'native/**/Cargo.*', 'sequencer/node/extensions/execution_clients/geth/connection.py', 'examples/clients/cosmos/go/**') }}
          restore-keys: builds-${{ runner.arch }}-
      - run: .ci/run
      - run: .ci/release
        if: ${{ !cancelled() && (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') }}
