// Command bench compares the relay with other programs on the same rows, with real MySQL and Kafka servers from
// internal/testkit/sandbox. Its targets are ratios, because absolute figures depend on the host and its load.
//
//	drain         drains a backlog with the relay, with a simple relay built on go-mysql and sarama, and with Debezium,
//	              default and tuned; the upper limits are a packet counter and a producer of prepared records.
//	              -only adds audited, production (the audit, TLS, the MySQL store and a delayed delete), tls, store,
//	              cleanup, snapshot, lz4 and two-processors, and -release adds an earlier release
//	cleanup       publishes a backlog and empties its table: with the production relay, also beside 40 running threads,
//	              and with a DELETE job beside a plain relay
//	cleanup-tables
//	              deletes a backlog from 100 tables of a server that is -distance away; -release adds an earlier release
//	sustained     finds the highest rate at which the lag and the table stay level: for a plain relay and for Debezium,
//	              each with a DELETE job, and for the production relay. All use TLS, and they take turns. Those that
//	              end in -high have the settings for a high rate. The upper limit is job, which only deletes
//	sustained-disk
//	              counts MySQL's pages and CPU at one rate, with synced logs and a table of ten times the buffer pool:
//	              for the kit's idempotency keys, and for random ones
//	latency       measures commit-to-consumer time and CPU under a steady load; the lower limit is a writer that
//	              publishes right after its commit. A job deletes the rows of all who have no cleanup.
//	              -replication uses three brokers that replicate slowly
//	idle          measures the cost of following an idle server
//	memory        reports peak memory for a huge transaction on an unwatched table and one on an outbox table
//	skip          compares the reader on unwatched rows with a packet counter, with and without checksums
//	decode        compares the relay's decoder and reader with go-mysql's parser
//	exactly-once  compares the two delivery modes
//	scale         varies one property of the backlog at a time, and fits a cost model
//	all           runs all of the above
//	features      compares each feature with the default rule, on small and on large payloads, and prints Markdown
//	serve         keeps the servers and rows of drain for repeated runs of drain -state
//	docs          rewrites the figures in README.md, docs/performance.md and RESULTS.md, and the plot
//
// In drain, cleanup and latency, -distance puts a long link between MySQL and Kafka. A contestant runs on MySQL's side
// of the link, unless its name ends in -beside-kafka. One run can therefore compare both sides.
//
// Everything is measured from outside (rusage, /proc and Kafka), so the relay has no code for it. For -cpuprofile the
// relay's main file is replaced at build time (go build -overlay).
package main
