name: Slow checks

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # Together, these are all steps of .ci/long but those that ci.yml covers.
        steps:
          - features providers
          - ignored
          - soak
          - swarm
          - properties
          - fuzz
          - verifpal
          - guide duniter
          - nat
          - chaos
          - windows arm
          - peers
          - release image
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/steps
        with:
          script: long
          steps: ${{ matrix.steps }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: ${{ matrix.steps }}
          path: |
            target/ci/*.log
            fuzz/artifacts
            /tmp/interbot-*/history.jsonl
            /tmp/interbot-*/*.log
