# "make help" lists the targets. CONTRIBUTING.md says what they need.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

GO        ?= go
FUZZTIME  ?= 20s
DELIVERY  ?= at-least-once
SEED      ?= 1
BENCH     ?= all
PREFIX    ?= $(if $(filter 0,$(shell id -u)),/usr/local,$(HOME)/.local)
GORELEASER ?= $(or $(shell command -v goreleaser),$(GO) run github.com/goreleaser/goreleaser/v2@v2.18.2)
# Unless VERSION is set, the Go tool derives it from the clone's tags.
COMMIT    ?= $(shell git rev-parse HEAD 2>/dev/null || echo unknown)
LDFLAGS   := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)

# The targets compile with Go's defaults, so they share the build cache with "go test" and "go install". Only what is
# shipped or measured is static, and has no paths of this machine.
build image bench bench-features: export CGO_ENABLED := 0
build image bench bench-features: export GOFLAGS := -trimpath $(shell $(GO) env GOFLAGS)

# Plain "go test" skips the tests that need servers. "make unit" turns them off again with -short.
export TEST_SERVERS := 1

# The tests start hundreds of servers. Data in memory and huge pages save a fifth of the processor time of each.
WITH_SERVERS := test test-long test-slow test-full test-deploy test-watermill compat race matrix scenarios examples
ROOMY_MEMORY  = $(shell df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 && $$4 >= 12 * 2^20 { print $$6 }')
$(WITH_SERVERS) bench bench-features partitions: export OUTBOX_RELAY_SANDBOX_DATA ?= $(ROOMY_MEMORY)
$(WITH_SERVERS): export GLIBC_TUNABLES ?= glibc.malloc.hugetlb=1

# Otherwise the tests of each package would link a relay of their own.
test test-long: test-relays
test test-long: export E2E_RELAY ?= $(CURDIR)/bin/test/outbox-relay
test test-long: export E2E_RELAY_FAILPOINTS ?= $(CURDIR)/bin/test/outbox-relay-failpoints

test test-long: export OUTBOX_RELAY_SANDBOX_MYSQL_VERSION ?= $(MYSQL)

# "make lint" runs go vet. Most tests wait for servers, so more run at once than there are processors.
AT_ONCE   = 4
GOTEST    = $(GO) test -p 2 -parallel $(AT_ONCE) -vet=off -timeout 75m $(TESTFLAGS)
PACKAGES  = $$($(GO) list -e ./... | grep -vE '/(testkit/compat|testkit/deploytest|testkit/languages|examples/orders)$$')
# Go starts packages in the order given. These take longest, and would otherwise end alone beside an idle processor.
LONGEST   = ./internal/testkit/e2e ./internal/kafka/publisher ./binlog ./cmd/outbox-relay ./internal/readback/verify
E2E       = $(GO) test ./internal/testkit/e2e -count=1 -timeout 1h -v
CAMPAIGN  = $(GO) run $(WRAPPED) ./internal/testkit/e2e/cmd/campaign
MYSQL_FLAG = $(if $(MYSQL),-mysql $(MYSQL))
COMPILE   = GO='$(GO)' internal/testkit/demo/compile
SELECT    = "$(CURDIR)/.ci/select-tests"
# The scripts in .ci set TEST_WRAPPER, which ends a hung test. select-tests applies it too.
WRAPPED   = $(if $(TEST_WRAPPER),-exec '$(TEST_WRAPPER)')

# With these flags, make goes on to the next target after one has failed.
EACH      = --no-print-directory --keep-going --jobs=1

# Tools are built once into the cache that also keeps the servers.
CACHE     := $(or $(OUTBOX_RELAY_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/outbox-relay)
LINT      := v2.16.0
LINTER    := $(CACHE)/tools/golangci-lint-$(LINT)
DEADCODE  := golang.org/x/tools/cmd/deadcode@v0.54.0

# Packages that start goroutines or are called by several.
RACE      ?= ./internal/kafka/publisher ./binlog ./checkpoint/... ./relay/... ./internal/kafka/... \
  ./internal/app ./internal/app/httpd ./internal/app/preflight ./internal/poll ./internal/sink/... ./internal/tracing \
  ./internal/testkit/sandbox/... ./internal/testkit/demo ./internal/table/... ./kit/...

.PHONY: help
help:
	@awk -F ':.*## ' '/^##@/ { print gap substr($$0, 5) ":"; gap = "\n" } \
	  /^[a-z-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' Makefile
	@printf '\nCONTRIBUTING.md says where a setting, a check or a column type goes.\n'

# Homebrew does not put Java on PATH.
ON_MACOS = echo 'On macOS: brew install mysql openjdk maven && export PATH="$$(brew --prefix openjdk)/bin:$$PATH"'

# Without apt-get the servers cannot be fetched. Say so before anything is compiled.
.PHONY: need-mysql need-servers
need-mysql:
	@command -v apt-get >/dev/null || command -v mysqld >/dev/null || \
	  { echo "Install MySQL 8.0 or newer (mysqld on PATH), Java 25 and Maven 3.10."; \
	    $(ON_MACOS); exit 1; } >&2
need-servers: need-mysql
	@command -v apt-get >/dev/null || { java -version && command -v mvn; } >/dev/null 2>&1 || \
	  { echo "Install Java 25 and Maven 3.10, and put java and mvn on PATH: Kafka needs them."; \
	    $(ON_MACOS); exit 1; } >&2

##@ Every day

.PHONY: build
build: ## Build bin/outbox-relay, a static binary
	@$(GO) build -ldflags '$(LDFLAGS)' -o bin/outbox-relay ./cmd/outbox-relay

.PHONY: unit
unit: ## Run every test that needs no server [TESTFLAGS=-v]
	@$(GO) test -short -vet=off $(TESTFLAGS) ./...

.PHONY: test
test: need-servers ## Run the unit tests and the core scenarios on real servers [TESTFLAGS=-v MYSQL=8.0]
	@$(GOTEST) -exec '$(SELECT) core' $(LONGEST) $(PACKAGES)

.PHONY: lint
lint: ## Check formatting, line length, go vet, golangci-lint, dead code and the import rules
	@$(MAKE) $(EACH) $(LINTS)

LINTS := lint-format lint-lines lint-tiers lint-vet lint-code lint-tools lint-dead lint-imports
.PHONY: $(LINTS)
lint-format:
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); \
	  if [ -n "$$unformatted" ]; then echo "not formatted by gofmt:"; echo "$$unformatted"; exit 1; fi
lint-lines:
	.ci/long-lines
lint-tiers:
	.ci/select-tests check
lint-vet:
	$(GO) vet ./...
lint-code: $(LINTER)
	$(LINTER) run --timeout 1h ./...
lint-tools: $(LINTER)
	cd tools && $(LINTER) run --timeout 1h ./...
lint-dead: export GOFLAGS := -pgo=off $(shell $(GO) env GOFLAGS)
lint-dead:
	@dead=$$($(GO) run $(DEADCODE) -filter='^outbox-relay' ./cmd/outbox-relay) || exit 1; \
	  if [ -n "$$dead" ]; then echo "delete these functions, or move them into the tests:"; echo "$$dead"; exit 1; fi
lint-imports:
	$(GO) test -count=1 -vet=off ./internal/testkit/imports

$(LINTER):
	@echo "building golangci-lint $(LINT) into $(@D) (once, takes minutes)"
	@mkdir -p $(@D)
	@GOBIN=$(@D)/build-$(LINT) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(LINT)
	@mv $(@D)/build-$(LINT)/golangci-lint $@ && rmdir $(@D)/build-$(LINT)

.PHONY: clean
clean: ## Remove what the build made; the cache of servers and tools stays
	rm -rf bin dist

##@ See it work

.PHONY: dev
dev: need-servers ## Run MySQL, Kafka and the relay, and print each record [DEV_MYSQL_PORT=13306 DEV_KAFKA_PORT=13092 DEV_HTTP_PORT=9733]
	@$(COMPILE) "the launcher" bin/demo ./internal/testkit/demo
	@exec bin/demo -dev

.PHONY: demo
demo: need-mysql ## Run the relay between real MySQL and Kafka, kill it under load, and verify every row
	@$(COMPILE) "the launcher" bin/demo ./internal/testkit/demo
	@exec $(TEST_WRAPPER) bin/demo

.PHONY: orders
orders: need-servers ## Run the reference order system and its interactive page [PORT=8080]
	@$(COMPILE) "the order system" bin/orders ./examples/orders
	@exec bin/orders -port $(or $(PORT),0)

##@ More tests

.PHONY: test-long
test-long: AT_ONCE = 3
test-long: need-servers ## Run the longer tests, which CI runs after "make test"
	$(GOTEST) -exec '$(SELECT) long' $(LONGEST) $$($(SELECT) packages long)

.PHONY: test-slow
test-slow: need-servers ## Run the tests that are too slow for every commit, and the others under the race detector
	@$(MAKE) $(EACH) slow-tier race-core race-long

.PHONY: slow-tier race-core race-long
slow-tier: AT_ONCE = 2
slow-tier:
	$(GOTEST) -count=1 -timeout 5h -exec '$(SELECT) slow' $(LONGEST) $$($(SELECT) packages slow)
race-core race-long:
	$(MAKE) race TIER=$(@:race-%=%)

.PHONY: test-full
test-full: need-servers ## Run all tests of the relay and the kit
	@$(GOTEST) -count=1 -timeout 5h $(LONGEST) $(PACKAGES)

.PHONY: test-deploy
test-deploy: need-servers ## Test the status page, alerts, dashboard, Helm chart and packages
	$(GOTEST) -count=1 -exec '$(SELECT) core' ./internal/testkit/deploytest

.PHONY: test-systemd
test-systemd: need-servers ## Install, run, reload and upgrade the deb under systemd in a container, as root
	$(GOTEST) -count=1 -v ./internal/testkit/deploytest -run '^TestTheDebUnderSystemd$$' -systemd

.PHONY: test-collector
test-collector: need-servers ## Check the spans through the OpenTelemetry Collector's receiver
	$(GO) -C internal/testkit/otlptest/collector build -o "$(CURDIR)/bin/test/collector" .
	$(E2E) -run '^TestSpansPassTheCollector$$' -collector "$(CURDIR)/bin/test/collector"

.PHONY: test-watermill
test-watermill: need-servers test-relays ## Take over from a running forwarder of Watermill
	E2E_RELAY="$(CURDIR)/bin/test/outbox-relay" $(GO) -C internal/testkit/watermill test $(WRAPPED) \
	  -count=1 -timeout 20m -v .

.PHONY: test-relays
test-relays: ## Build the relays that tests run, for E2E_RELAY and E2E_RELAY_FAILPOINTS, in bin/test
	@$(COMPILE) "the relay" bin/test/outbox-relay ./cmd/outbox-relay
	@$(GO) build -tags failpoints -o bin/test/outbox-relay-failpoints ./cmd/outbox-relay

# A release has a default.pgo, with which reading its API would compile every dependency again.
.PHONY: compat
compat: export GOFLAGS := -pgo=off $(shell $(GO) env GOFLAGS)
compat: ## Check that each release's API, flags, keys, metrics and stored formats still work [RELEASES=first,latest]
	$(GO) test -count=1 -parallel 3 -vet=off -timeout 60m -exec '$(SELECT) core' ./internal/testkit/compat \
	  $(if $(RELEASES),-release='$(RELEASES)') $(TESTFLAGS)

.PHONY: race
race: AT_ONCE = 3
race: ## Run the packages with goroutines under the race detector [RACE="./relay/..." TIER=core|long|slow]
	CGO_ENABLED=1 $(GOTEST) -race -exec '$(SELECT) $(or $(TIER),core)' $(RACE)

.PHONY: matrix
matrix: need-servers ## Run the core scenarios across server versions and topologies [CELLS=8.4/single/3.9 SEED=1]
	$(CAMPAIGN) matrix -seed $(SEED) $(CELLS)

.PHONY: scenarios
scenarios: need-servers ## Run the order system's scenarios, mutations and page test [BACKLOG=100000]
	$(GO) test $(WRAPPED) ./examples/orders -count=1 -vet=off -timeout 1h -v -backlog $(or $(BACKLOG),100000)

.PHONY: examples
examples: need-servers ## Lint the Java, Python and Node examples, and run them through crashes
	@for tool in javac mvn python3 npm; do command -v $$tool >/dev/null || \
	  { echo "$$tool is not on PATH. The examples need JDK 25, Maven 3.10, Python 3.15 and Node.js 26.1, or newer."; \
	    exit 1; } >&2; done
	@$(MAKE) $(EACH) $(EXAMPLES)

# The test does not depend on the others, so that it runs the languages that could be built.
EXAMPLES := examples-java examples-ruff examples-format examples-mypy examples-lint examples-typecheck examples-test
.PHONY: $(EXAMPLES) examples-pip examples-npm
examples-java:
	cd examples/java && mvn -q -B compile checkstyle:check
examples-pip:
	cd examples/python && python3 -m venv --clear .venv && .venv/bin/pip install -q -r requirements-dev.txt
examples-ruff: examples-pip
	cd examples/python && .venv/bin/ruff check
examples-format: examples-pip
	cd examples/python && .venv/bin/ruff format --check
examples-mypy: examples-pip
	cd examples/python && .venv/bin/mypy
examples-npm:
	cd examples/node && npm ci --no-audit --no-fund --loglevel error
examples-lint examples-typecheck: examples-npm
	cd examples/node && npm run -s $(@:examples-%=%)
examples-test:
	$(GOTEST) $(WRAPPED) -count=1 -v ./internal/testkit/languages -built

.PHONY: fuzz
fuzz: ## Run each fuzz target for a while [FUZZTIME=20s]
	@for package in $$($(GO) list ./...); do \
	  dir=$$($(GO) list -f '{{.Dir}}' $$package); \
	  for target in $$(grep -hoE '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go 2>/dev/null | sed 's/^func //' | sort -u); do \
	    echo "$$package $$target"; \
	    $(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x $$package || exit 1; \
	  done; \
	done

##@ Long runs

.PHONY: crash
crash: ## Kill the relay at random under load [KILLS=200 SEED=1 DELIVERY=exactly-once PAUSES=20 DISTANCE=10ms]
	$(CAMPAIGN) crash -kills $(or $(KILLS),200) -seed $(SEED) -delivery $(DELIVERY) -pauses $(or $(PAUSES),0) \
	  -distance $(or $(DISTANCE),0)

.PHONY: chaos
chaos: ## Inject random faults everywhere [MINUTES=30 SEED=1 DELIVERY=exactly-once STANDBY=1 AUDIT=1 DISTANCE=10ms]
	$(CAMPAIGN) chaos -minutes $(or $(MINUTES),30) -seed $(SEED) -delivery $(DELIVERY) $(if $(STANDBY),-standby) \
	  $(if $(AUDIT),-audit) -distance $(or $(DISTANCE),0)

.PHONY: failover
failover: ## Move the MySQL primary, planned and by kill -9 [PROMOTIONS=50 SEED=1 MYSQL=8.0 READ_FROM=any]
	$(CAMPAIGN) failover -promotions $(or $(PROMOTIONS),50) -seed $(SEED) $(MYSQL_FLAG) \
	  $(if $(filter any,$(READ_FROM)),-any)

# The default of DELIVERY is for the runs above. This target tests both modes unless the caller chooses one.
.PHONY: partitions
partitions: need-servers ## Drop packets between a pair and its servers, as root [RUNS=1 DELIVERY=exactly-once FAULTS=regex PAIRS=8]
	@$(if $(E2E_RELAY),,$(COMPILE) "the relay" bin/test/outbox-relay ./cmd/outbox-relay)
	E2E_RELAY="$(abspath $(or $(E2E_RELAY),bin/test/outbox-relay))" $(GO) test $(WRAPPED) -count=1 -vet=off -timeout 3h \
	  -v ./internal/testkit/partitions -partitions -runs $(or $(RUNS),1) -pairs $(or $(PAIRS),8) \
	  -faults '$(value FAULTS)' -delivery '$(if $(filter file,$(origin DELIVERY)),,$(DELIVERY))'

.PHONY: swarm
swarm: MINUTES = 5
swarm: need-servers ## Hunt for silent loss with random restores, purges and promotions, or for false alarms [ROUTINE=1 BAD_ROWS=1 SEED=1 MINUTES=5 AUDIT=1 DELAYED=1 WORKERS=1 RUNS=1 PLAN='stop purge']
	$(GO) run ./internal/testkit/swarm -seed $(SEED) -minutes $(MINUTES) -audit=$(or $(AUDIT),0) \
	  -delayed=$(or $(DELAYED),0) -routine=$(or $(ROUTINE),0) -bad-rows=$(or $(BAD_ROWS),0) \
	  -workers $(or $(WORKERS),1) -runs $(or $(RUNS),0) -plan '$(PLAN)'

.PHONY: fidelity
fidelity: ## Compare random rows of random tables with what SELECT prints [ROWS=200000 DOCUMENTS=100000 SEED=1 MYSQL=8.0 METADATA=MINIMAL]
	$(GO) run ./internal/testkit/fidelity -rows $(or $(ROWS),200000) -documents $(or $(DOCUMENTS),100000) \
	  -seed $(SEED) $(MYSQL_FLAG) $(if $(METADATA),-metadata $(METADATA))

.PHONY: bench
bench: ## Compare with Debezium and a plain relay [BENCH=drain-mixed QUICK=1 BENCH_OUT=file.json]
	$(GO) run ./internal/testkit/bench $(if $(QUICK),-quick) $(if $(BENCH_OUT),-out $(abspath $(BENCH_OUT))) $(BENCH)

.PHONY: bench-features
bench-features: ## Compare each feature with the default rule [FEATURES='avro kit' ROUNDS=3 ROWS=60000 PROFILES=dir]
	@$(GO) run ./internal/testkit/bench features -rounds $(or $(ROUNDS),3) -rows $(or $(ROWS),60000) \
	  -cpuprofile '$(PROFILES)' $(FEATURES)

include internal/testkit/stress.mk
STRESS := $(patsubst stress.%,%,$(filter stress.%,$(.VARIABLES)))

.PHONY: stress
stress: $(filter $(STRESS),$(NAME)) ## Run one test at its full size, or list those tests [NAME=mark-crash]
ifeq ($(filter $(STRESS),$(NAME)),)
	@awk '/^##@/ { print gap substr($$0, 5) ":"; gap = "\n" } /^## / { about = substr($$0, 4) } \
	  /^stress\./ { printf "  %-17s %s\n", substr($$1, 8), about }' internal/testkit/stress.mk
	@echo; echo "Run one with: make stress NAME=mark-crash"
	@$(if $(NAME),echo "NAME must be one of the names above." >&2; exit 1)
endif

.PHONY: $(STRESS)
$(STRESS): need-servers
	$(stress.$@)

##@ Releases

.PHONY: pre-release
pre-release: need-servers ## Run the slow tests and the other checks that .ci/run leaves out; this takes hours
	@.ci/release

# The manual page and the completions, laid out as under /usr/share.
.PHONY: share
share: build
	@mkdir -p bin/share/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
	@bin/outbox-relay man | gzip -9n > bin/share/man/man1/outbox-relay.1.gz
	@bin/outbox-relay completion bash > bin/share/bash-completion/completions/outbox-relay
	@bin/outbox-relay completion zsh > bin/share/zsh/site-functions/_outbox-relay
	@bin/outbox-relay completion fish > bin/share/fish/vendor_completions.d/outbox-relay.fish

.PHONY: install
install: share ## Install the binary, manual page and completions [PREFIX=~/.local, or /usr/local for root; DESTDIR]
	@umask 022; to="$(DESTDIR)$(PREFIX:~/%=$(HOME)/%)"; \
	  for file in $$(cd bin && find share -type f); do \
	    mkdir -p "$$to/$${file%/*}"; install -m 644 "bin/$$file" "$$to/$$file"; \
	  done; \
	  mkdir -p "$$to/bin"; install bin/outbox-relay "$$to/bin/"; echo "installed $$to/bin/outbox-relay"

# What a release says about itself. Its date is the commit's, so that it is reproducible.
RELEASE = export VERSION=$$(bin/outbox-relay version | awk -F '[ ,]' '{ print $$2 }') COMMIT=$(COMMIT) \
  SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null || echo 946684800) \
  SOURCE_DATE=$$(TZ=UTC git log -1 --format=%cd --date=format-local:%FT%TZ 2>/dev/null || echo 2000-01-01T00:00:00Z)

# The SBOM and the licence notices.
.PHONY: inventory
inventory: build
	@$(GO) -C tools build -o ../bin/release/tool ./release
	@$(RELEASE); bin/release/tool inventory bin/release

# TARGETS is a comma-separated list that replaces the platforms in .goreleaser.yaml. Only Linux has packages.
.PHONY: dist
dist: share inventory ## Build tarballs, deb, rpm, an SBOM and checksums in dist/; publish nothing [VERSION=v1.2.3 TARGETS=linux_amd64]
	@sed -E 's,^(Exec[A-Za-z]+=),\1/usr/bin/,' deploy/outbox-relay.service > bin/release/outbox-relay.service
	@sed -E '$(if $(TARGETS),s/^( +targets:).*/\1 [$(TARGETS)]/)' .goreleaser.yaml > bin/release/goreleaser.yaml
	@$(RELEASE); bin/release/tool manual bin/release/manual
	@$(RELEASE); $(GORELEASER) release --config bin/release/goreleaser.yaml --snapshot --clean --timeout 2h \
	  $(if $(findstring linux,$(or $(TARGETS),linux)),,--skip=nfpm)
	@cp bin/release/{outbox-relay.cdx.json,THIRD-PARTY-NOTICES.txt} dist/

.PHONY: image
image: inventory ## Build the amd64 and arm64 image as bin/outbox-relay-image.tar, without an engine [VERSION=v1.2.3]
	@$(RELEASE); for arch in amd64 arm64; do \
	    GOOS=linux GOARCH=$$arch $(GO) build -ldflags "-s -w -X main.version=$$VERSION -X main.commit=$$COMMIT" \
	      -o bin/release/linux-$$arch ./cmd/outbox-relay; \
	  done; \
	  bin/release/tool image bin/release bin/outbox-relay-image.tar

.PHONY: vulncheck
vulncheck: ## Look for known vulnerabilities that the code can reach [VULNDB=https://vuln.go.dev]
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(if $(VULNDB),-db '$(VULNDB)') ./cmd/... ./kit/...

.PHONY: test-release
test-release: need-servers ## Build a release twice and compare; run its image under chroot, as root [TARGETS=linux_amd64]
	$(GO) test -count=1 -vet=off -timeout 3h -v ./internal/testkit/deploytest -run '^TestRelease$$' \
	  -release '$(or $(TARGETS),all)'
