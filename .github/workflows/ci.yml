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
          && '[".ci/run", "make pre-release", "make test-release test-collector", "make vulncheck"]'
          || '[".ci/run"]') }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: golang:1.26-bookworm # the checks need Debian
      options: --init
    env:
      TEST_REQUIRE_TOOLS: "1"
      BUILDS: |
        /go/pkg/mod
        ~/.cache/go-build
        ~/.cache/golangci-lint
      SERVERS: ~/.cache/outbox-relay # also the linter and the releases' binaries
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
      - id: builds
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.BUILDS }}
          key: builds-${{ hashFiles('go.sum') }}-${{ github.sha }}
          restore-keys: builds-${{ hashFiles('go.sum') }}-
      - id: servers
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.SERVERS }}
          key: servers-${{ hashFiles('Makefile', 'internal/testkit/sandbox/*.go') }}
      - run: git config --global --add safe.directory '*'
      - run: .ci/install
      - run: ${{ matrix.command }}
      # A key is saved only once, so only the job that fills the caches on main saves them.
      - if: matrix.command == '.ci/run' && github.ref == 'refs/heads/main' && steps.builds.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: ${{ env.BUILDS }}
          key: ${{ steps.builds.outputs.cache-primary-key }}
      - if: matrix.command == '.ci/run' && github.ref == 'refs/heads/main' && steps.servers.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: ${{ env.SERVERS }}
          key: ${{ steps.servers.outputs.cache-primary-key }}
