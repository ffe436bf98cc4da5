name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # Weekly, so that new advisories are noticed without a commit.
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        # Together, these are all steps of .ci/run. Those in one job share a build.
        steps:
          - format scripts dependencies
          - clippy docs
          - tests privileged
          - library
          - program system
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/steps
        with:
          script: run
          steps: ${{ matrix.steps }} checkout

  builds:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        # The steps of .ci/long that are slow only because they compile the library again, and the
        # only one that runs the plugins.
        steps: [workspace, smoke, cross corpora, integrations]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/steps
        with:
          script: long
          steps: ${{ matrix.steps }}

  platforms:
    name: Tests on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@stable
      - run: cargo test --locked --no-fail-fast -p interbot -p interbot-tests -p interbot-chat -p interbot-os -p interbot-host -p interbot-cli
      - run: cargo run --locked -p interbot-cli -- demo
      - run: cargo build --locked --all-features -p interbot -p interbot-host -p interbot-cli
      # The rest of the README's `cargo test` must at least compile.
      - run: cargo test --locked --no-run

  advisories:
    name: Security advisories
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          arguments: --workspace
          command: check advisories
