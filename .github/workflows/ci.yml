name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 5 * * 1"
  workflow_call:

permissions:
  contents: read

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        # The slower checks run weekly and before a release.
        command: >-
          ${{ fromJSON((github.event_name == 'schedule' || github.ref_type == 'tag')
          && '[".ci/run", "make test-slow", "make test-release test-collector", "make vulncheck"]' || '[".ci/run"]') }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: golang:1.26-bookworm # the checks need Debian
      options: --init
    env:
      TEST_REQUIRE_TOOLS: "1"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # "make compat" builds the earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: git config --global --add safe.directory '*'
      - run: .ci/install
      - run: ${{ matrix.command }}
