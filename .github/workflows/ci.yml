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
      image: golang:1.27-bookworm # the checks need Debian
      # "make partitions", a step of pre-release, creates network namespaces.
      options: --init --cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt apparmor=unconfined
    env:
      TEST_REQUIRE_TOOLS: "1"
      # The last one has the servers, the linter and the releases' binaries.
      CACHED_PATHS: |
        /go/pkg/mod
        ~/.cache/go-build
        ~/.cache/golangci-lint
        ~/.cache/outbox-relay
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # "make compat" builds the earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - name: Install Python 3.15
        # The builds of actions/setup-python are for Ubuntu, not for this container.
        run: |
          micromamba create -y -p /opt/python -c conda-forge python=3.15 pip
          echo /opt/python/bin >>"$GITHUB_PATH"
      # The cache starts empty each week, because Go's build cache only grows.
      - id: date
        run: echo "week=$(date -u +%G-%V)" >>"$GITHUB_OUTPUT"
      - id: cache
        uses: actions/cache/restore@v6
        with:
          path: ${{ env.CACHED_PATHS }}
          key: checks-${{ steps.date.outputs.week }}-${{ hashFiles('go.sum') }}
      - run: git config --global --add safe.directory '*'
      - run: .ci/install
      - name: Install Maven 3.10 with Debian's older Maven
        working-directory: /opt
        env:
          VERSION: 3.10.3
        run: |
          mvn -q -B dependency:copy -Dartifact="org.apache.maven:apache-maven:$VERSION:tar.gz:bin" -DoutputDirectory=.
          tar -xf "apache-maven-$VERSION-bin.tar.gz"
          echo "$PWD/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
      - run: ${{ matrix.command }}
      # A key is saved only once, so only the job that fills the cache on main saves it.
      - if: matrix.command == '.ci/run' && github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
        uses: actions/cache/save@v6
        with:
          path: ${{ env.CACHED_PATHS }}
          key: ${{ steps.cache.outputs.cache-primary-key }}
