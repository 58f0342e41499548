# The runs of "make stress NAME=...". Each is a test or a benchmark at its full size. The "##" line above a run is its
# description in the list that "make stress" prints.

##@ Faults

## Kill, freeze and disconnect the servers under load [ROUNDS=20 SEED=1]
stress.faults = $(CAMPAIGN) faults -rounds $(or $(ROUNDS),20) -seed $(SEED)

## Freeze servers, stall links and stop Kafka [ROUNDS=50 SEED=1 OUTAGE=300 MYSQL=8.0]
stress.freeze = $(CAMPAIGN) freeze -rounds $(or $(ROUNDS),50) -seed $(SEED) -outage $(or $(OUTAGE),300)s $(MYSQL_FLAG)

## Check that outages, a pause and a halt never trip the watchdog [OUTAGE=600]
stress.watchdog = $(E2E) -run '^TestWaitingNeverTripsTheWatchdog$$' -watchdog-outage $(or $(OUTAGE),600)s

## Count the failed logins during ten minutes with a wrong CA, and with a password that is 90 seconds late
stress.logins = $(E2E) -run '^Test(AWrongCA|ALatePasswordFile)' -parallel 4 -wrong-ca 10m -password-late 90s

## Commit 30 times under exactly-once while a partition has no leader
stress.leader-outages = $(E2E) -run '^TestRowsCommittedDuringALeaderOutageAreNotLost$$' -leader-outages 30

## Read many servers while one freezes and dies [SOURCES=20 SECONDS=60 MYSQL=8.0]
stress.shards = $(CAMPAIGN) shards -sources $(or $(SOURCES),20) -seconds $(or $(SECONDS),60) $(MYSQL_FLAG)

## Run XA transactions across relay and MySQL restarts [TRANSACTIONS=1000 SEED=1 MYSQL=8.0]
stress.xa = $(CAMPAIGN) xa -transactions $(or $(TRANSACTIONS),1000) -seed $(SEED) $(MYSQL_FLAG)

##@ Kills

## Kill a relay that marks rows, and one that deletes them [KILLS=100]
stress.mark-crash = $(E2E) -run '^TestMarkSurvivesKills$$/^(mark|delete)$$' -mark-kills $(or $(KILLS),100)

## Kill fix while it publishes lost rows under load [KILLS=20]
stress.fix-crash = $(E2E) -run '^TestFixSurvivesKills$$' -fix-kills $(or $(KILLS),20)

## Kill the relay or fix during the repair of 5,000 corrected rows, with takeovers [KILLS=20]
stress.deploy-crash = $(E2E) -run '^TestABadDeploySurvivesKills$$' -deploy-rows 5000 -deploy-kills $(or $(KILLS),20)

## End 1,000 oversized, 1,000 misspelled and 1,000 rejected rows of one table, a tenth of them junk [ROWS=1000]
stress.incidents = $(E2E) -run '^TestThreeIncidentsOnOneTable$$' -incident-rows $(or $(ROWS),1000)

## Compare the rate of fix for 5,000 corrected rows with that of release 0.7.0
stress.bench-bad-deploy = $(E2E) -run '^TestOneFixEndsABadDeploy$$' -deploy-rows 5000 -deploy-release 2c72013

## Compare the CPU time and memory of fix for 100,000 and 1,000,000 rows
stress.bench-fix = $(E2E) -run '^TestTheCostOfFix$$' -fix-digits 6

## Kill a polling relay under load [KILLS=100]
stress.poll-crash = $(E2E) -run '^TestPollingSurvivesKills$$' -poll-kills $(or $(KILLS),100)

## Kill a relay that marks rows while topics stall and catch up [KILLS=50]
stress.stall-crash = $(E2E) -run '^TestStallSurvivesKills$$' -stall-kills $(or $(KILLS),50)

## Kill a relay that reads purged binlogs from an archive [ROWS=100000 KILLS=10]
stress.archive-crash = $(E2E) -run '^TestAnArchiveSurvivesKills$$' -archive-rows $(or $(ROWS),100000) \
  -archive-kills $(or $(KILLS),10) -archive-servers 8.4,8.4-nogtid,mariadb-11.8

## Kill the relay during a snapshot [ROWS=5000000 KILLS=20 SEED=1 DELIVERY=exactly-once SERVERS=1]
stress.snapshot = $(CAMPAIGN) snapshot -rows $(or $(ROWS),5000000) -kills $(or $(KILLS),20) -rate 500 -seed $(SEED) \
  -delivery $(DELIVERY) $(if $(SERVERS),-servers)

## Publish each kind of poison under each policy, and kill redrive
stress.letters = LETTERS_OF_EACH=100 $(E2E) -run 'EveryKindOfPoison|ParkedKeysArePublishedAgain'

## Place orders in the shop while killing random processes [ORDERS=5000 KILLS=100 SEED=1]
stress.order-kills = $(GO) test ./examples/orders -count=1 -timeout 2h -v -run '^TestRandomKills$$' \
  -orders $(or $(ORDERS),5000) -kills $(or $(KILLS),100) -seed $(SEED)

##@ Failovers

## Fail over between two relays [ROUNDS=100 SEED=1 DELIVERY=exactly-once STORE=kafka]
stress.handover = $(CAMPAIGN) handover -rounds $(or $(ROUNDS),100) -seed $(SEED) -delivery $(DELIVERY) \
  -store $(or $(STORE),mysql)

## Switch over and kill the primary while one relay polls and one marks [ROUNDS=20]
stress.write-failover = WRITE_FAILOVERS=$(or $(ROUNDS),20) $(E2E) -run '^TestWritesFollowThePrimary$$'

## Promote MariaDB replicas, planned and by kill -9 [PROMOTIONS=20]
stress.failover-mariadb = $(E2E) -run '^TestMariaDBPromotions$$' -promotions $(or $(PROMOTIONS),20)

##@ Changes

## Run 1,000 random schema migrations under load, and 200 each under polling and marking [SEED=1]
stress.migrations = $(E2E) -run '^TestRandomMigrations' -migrations 1000 -table-migrations 200 -migration-seed $(SEED)

## Reload changed rules 50 times under load, with each checkpoint store
stress.reloads = $(E2E) -run '^TestReloadsUnderLoad' -reloads 50

## Change the rules at random under the audit, with and without lost rows [CHANGES=100 SEED=1]
stress.rule-changes = $(E2E) -run '^TestRandomRuleChanges' -rule-changes $(or $(CHANGES),100) -rule-change-seed $(SEED)

## Check that one process does not grow under load, reloads and server restarts [MINUTES=45]
stress.soak = $(GO) run ./internal/testkit/swarm -soak -minutes $(or $(MINUTES),45)

## Roll out, evict, kill, add and move shards on a Kubernetes control plane, also while one is down
stress.kubernetes = $(GO) test ./internal/testkit/deploytest -count=1 -timeout 1h -v \
  -run '^TestShardsOnKubernetes$$' -all-operations

## Follow docs/run/moving.md under load, and compare with real Debezium
stress.moves = $(GOTEST) -count=1 -p 1 -parallel 1 -v -run '^TestMove(By|To)|RealDebezium' \
  ./internal/testkit/e2e ./cmd/outbox-relay ./router/debezium

##@ Commands

## Run init, check and the relay on 500 random tables on each of three servers [SEED=1]
stress.random-tables = $(E2E) -run '^TestRandomTables$$' -random-tables 500 -random-table-seed $(SEED)

## Have verify find 20 damaged rows among a million, under load
stress.verify-million = VERIFY_ROWS=1000000 $(GO) test ./internal/readback/verify -count=1 -timeout 1h -v -run UnderLoad

## Check Debezium and two polling workers with watch, under load with restarts [ROWS=100000 RELAY=Debezium|Worker]
stress.watch = $(GO) test ./cmd/outbox-relay -count=1 -timeout 1h -v -parallel 1 \
  -run '^TestWatchBesideAReal$(RELAY)' -watch-rows $(or $(ROWS),100000)

##@ Measurements

## Compare the CPU and memory of watch for some rows and for ten times as many [ROWS=100000]
stress.bench-watch = $(GO) test ./cmd/outbox-relay -count=1 -timeout 1h -v \
  -run '^TestWatchGrowsLinearly$$' -watch-rows $(or $(ROWS),100000)

## Compare a relay with and without the audit, and a small table with a large [DELAY=1m ROWS=5000000]
stress.bench-audit = $(E2E) -run '^TestAuditBenchmark$$' -audit-delay $(or $(DELAY),1m) \
  -audit-rows $(or $(ROWS),5000000)

## Compare one audited source with many that share a topic [SOURCES=40 DELAY=1m]
stress.bench-audit-sources = $(E2E) -run '^TestAuditedSourcesBenchmark$$' -audit-sources $(or $(SOURCES),40) \
  -audit-delay $(or $(DELAY),1m)

## Time the rows of one table during the snapshot of another [ROWS=1000000]
stress.bench-added-table = $(E2E) -run '^TestALargeTableIsAddedBesideTheOthers$$' -added-rows $(or $(ROWS),1000000)

## Compare CPU per row and memory across kinds of server
stress.bench-flavors = $(E2E) -run '^$$' -bench '^BenchmarkFlavors$$' -benchtime 5x

## Compare the kit's inbox with a hand-written consumer
stress.bench-inbox = $(GO) test ./kit/inbox -run '^$$' -bench Inbox -benchtime 200x

## Scrape and prune ended sagas beside running ones [SAGAS=1000000]
stress.bench-saga-prune = $(GOTEST) ./kit/saga -count=1 -v -run '^TestManyEndedSagas$$' -sagas $(or $(SAGAS),1000000)

## Measure the shop's sagas per second and their latency
stress.bench-orders = $(GO) test ./examples/orders -timeout 1h -run '^$$' -bench Sagas -benchtime 1x

## Compare poll mode with a textbook worker, binlog mode and plain SQL [ROWS=400000]
stress.bench-poll = $(E2E) -run '^TestPolling(Cost)?Benchmark$$' -poll-rows $(or $(ROWS),400000)

## Time a first start on a large table with random keys, and INSERTs beside it and the commands [ROWS=5000000]
stress.bench-large-table = $(E2E) -run '^TestLargeTableBenchmark$$' -large-rows $(or $(ROWS),5000000)

## Count what each command reads on a site with a day of rows [ROWS=200000,2000000]
stress.bench-aged = $(E2E) -run '^TestAgedBenchmark$$' -aged-rows $(if $(ROWS),$(ROWS),200000,2000000)

## Count the relay's connections while a table is locked [DURATION=600]
stress.lock = $(E2E) -run '^TestALockLeavesNoConnections$$' -lock-seconds $(or $(DURATION),600)

## Count what an idle pair and a trickle of rows cost the servers
stress.server-cost = $(E2E) -run 'IsALightGuest$$|CostsTheServerLittle$$'

## Measure what many tenants cost, in both modes [TENANTS=1,100,1000 DURATION=60]
stress.bench-tenants = $(E2E) -run '^TestCostOfTenants$$' -tenants $(if $(TENANTS),$(TENANTS),1,100,1000) \
  -tenant-seconds $(or $(DURATION),60)

## Compare retention and marking with bare SQL [ROWS=200000 DURATION=180 MYSQLD=--option]
stress.bench-retention = $(E2E) -run '^TestRetentionUnderLoad$$' -retention-rows $(or $(ROWS),200000) \
  -retention-seconds $(or $(DURATION),180) -retention-mysqld='$(MYSQLD)'

## Measure the other topics during a stall [CASE=one|many|leaderless DURATION=600 RATE=2000]
stress.bench-stall = $(E2E) -timeout 2h -run '^$$' -bench '^BenchmarkStall$$/$(CASE)' -benchtime 1x \
  -stall-seconds $(or $(DURATION),600) -stall-rate $(or $(RATE),2000)

## Measure connections, checkpoint size and memory with 2,000 tables
stress.bench-tables = $(E2E) -run '^TestFootprintOfManyTables$$' -tables 2000

## Compare CPU per row with tracing off and on [ROWS=200000 ROUNDS=12]
stress.bench-tracing = $(E2E) -run '^$$' -bench '^BenchmarkTracing$$' -benchtime $(or $(ROUNDS),12)x \
  -tracing-rows $(or $(ROWS),200000)

## Compare verify with a snapshot, and measure its memory at ten million rows
stress.bench-verify = VERIFY_ROWS=1000000 $(GO) test ./internal/readback/verify -count=1 -timeout 1h -v \
  -run SpeedAndMemory
