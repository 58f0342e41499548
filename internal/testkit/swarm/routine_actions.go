package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// routineActions are the work of an ordinary year, done as the manual says. Each fits every set-up and can be repeated.
var routineActions = map[string]func(*episode){
	"rollout":  (*episode).rollOut,
	"rollback": func(e *episode) { e.deployBinary(e.binaries.release) },
	"upgrade":  func(e *episode) { e.deployBinary(e.binaries.current) },

	"change-topic":     (*episode).changeTopic,
	"change-key":       func(e *episode) { e.changeRule("key", e.newName("v")+"-{aggregate_id}") },
	"change-value":     func(e *episode) { e.changeRule("value", `{{"`+e.newName("v")+`": {payload}}}`) },
	"change-condition": (*episode).changeCondition,
	"add-header":       (*episode).addHeader,
	"add-table":        (*episode).addTable,
	"retire-table":     (*episode).retireTable,

	"migrate":          (*episode).migrate,
	"rename-column":    (*episode).renameColumn,
	"rename-table":     (*episode).renameTable,
	"rule-then-rename": (*episode).changeRuleThenRename,
	"tenants":          (*episode).runTenants,
	"copy-and-swap":    (*episode).copyAndSwap,
	"clean-up":         (*episode).cleanUp,
	"truncate":         (*episode).truncate,
	"backup":           (*episode).backUp,
	"expire-binlogs":   (*episode).expireBinlogs,
	"restart-mysql":    (*episode).restartMySQL,
	"switch-over":      (*episode).switchOver,

	"erase-at-once":     (*episode).eraseAtOnce,
	"erase-later":       (*episode).eraseLater,
	"backfill-payloads": (*episode).backfillPayloads,

	"add-topic":      (*episode).addTopic,
	"add-partitions": (*episode).addPartitions,
	"expire-records": (*episode).expireRecords,
	"compact":        (*episode).compact,
	"restart-kafka":  (*episode).restartKafka,

	"rotate-passwords":    (*episode).rotatePasswords,
	"rotate-certificates": (*episode).rotateCertificates,
	"large-transaction":   (*episode).writeLargeTransaction,
	"idle":                (*episode).idle,
}

const alterMainTable = "ALTER TABLE app." + mainTable + " "

func (e *episode) changeRule(key string, value any) {
	e.rules[0][key] = value
	e.deployRules()
}

func (e *episode) changeTopic() { e.changeRule("topic", e.newName("shop.v")+".{aggregate_type}") }

// changeCondition stops publishing a type of event that was published until now.
func (e *episode) changeCondition() {
	event := e.newName("Viewed")
	write := func(f fate) {
		e.application.hold(func() { must(e.application.write(transaction{event: event, fate: f})) })
	}
	write(published)
	e.awaitDelivery()
	e.ignoredEvents = append(e.ignoredEvents, event)
	for _, rule := range e.rules {
		rule["when_not"] = section{"event_type": e.ignoredEvents}
		rule["otherwise"] = "ignore"
	}
	e.deployRules()
	write(ignored)
}

// addHeader adds a column, and then publishes it.
func (e *episode) addHeader() {
	column := e.newName("tenant")
	e.exec(alterMainTable + "ADD " + column + " VARCHAR(20) NOT NULL DEFAULT 'main'")
	headers, _ := e.rules[0]["headers"].([]any)
	e.changeRule("headers", append(headers, section{"name": column, "value": "{" + column + "}"}))
}

// addTable gives a rule to a table that the application has begun to write. If the table keeps no rows, the rule comes
// first, because the snapshot would rightly report the earlier rows as missing.
func (e *episode) addTable() {
	table := e.newName("outbox")
	e.rules = append(e.rules, e.otherRule(table))
	beginWriting := func() {
		e.application.hold(func() { e.application.tables = append(e.application.tables, table) })
	}

	if e.plan.hasTransientTables() {
		e.deployRules()
		e.awaitQuiet()
		beginWriting()
		return
	}
	beginWriting()
	e.deployRules()
}

// newestTable returns the index of a table other than mainTable, which it adds if there is none.
func (e *episode) newestTable() int {
	if len(e.rules) == 1 {
		e.addTable()
		e.awaitQuiet()
	}
	return len(e.rules) - 1
}

// retireTable drains the newest table, removes its rule and drops it.
func (e *episode) retireTable() {
	last := e.newestTable()
	table := e.application.tables[last]
	e.application.hold(func() { e.application.tables = e.application.tables[:last] })
	e.awaitDelivery()
	e.rules = e.rules[:last]
	e.deployRules()
	e.awaitQuiet()
	e.exec("DROP TABLE app." + table)
}

// migrate runs small statements in a row, as the migration tool of an ORM does.
func (e *episode) migrate() {
	name, backfilled := e.newName("note"), "status = 'PUBLISHED'"
	if e.plan.delays() {
		backfilled = "TRUE"
	}
	e.exec("USE app",
		"CREATE TABLE IF NOT EXISTS migrations (name VARCHAR(100) PRIMARY KEY)",
		"ALTER TABLE `orders` ADD COLUMN `"+name+"` longtext NULL",
		alterMainTable+"ADD COLUMN `draft` varchar(20) DEFAULT 'none' NULL AFTER `aggregate_id`",
		alterMainTable+"ALTER COLUMN `draft` SET DEFAULT NULL",
		"UPDATE "+mainTable+" SET `draft` = 'filled' WHERE "+backfilled,
		alterMainTable+"RENAME COLUMN `draft` TO `"+name+"`",
		"CREATE INDEX `ix_"+name+"` ON `"+mainTable+"` (`"+name+"`)",
		alterMainTable+fmt.Sprintf("MODIFY `event_type` varchar(%d) NOT NULL", 100+e.names),
		"DROP INDEX `ix_"+name+"` ON `"+mainTable+"`",
		alterMainTable+"DROP COLUMN `"+name+"`",
		"INSERT INTO migrations VALUES ('"+name+"')")
}

func (e *episode) copyAndSwap() {
	out, err := exec.CommandContext(e.ctx, e.primary.Tool(e, "pt-online-schema-change"), "--execute",
		"--alter", "ADD "+e.newName("extra")+" INT NULL AFTER id", "D=app,t="+mainTable).CombinedOutput()
	if err != nil {
		e.Fatalf("pt-online-schema-change: %v: %s", err, out)
	}
}

// cleanUp is a nightly job of the table's owner.
func (e *episode) cleanUp() {
	const table = "app." + mainTable
	e.exec("DELETE FROM "+table+" WHERE status = 'PUBLISHED'", "OPTIMIZE TABLE "+table, "ANALYZE TABLE "+table)
}

// truncate empties the table once its rows are done with, so that its ids begin again.
func (e *episode) truncate() {
	e.application.hold(func() {
		e.awaitPublished(publishable)
		e.awaitAudit()
		e.exec("TRUNCATE app." + mainTable)
		e.application.forgetStored()
	})
}

// backUp reads all tables under a global read lock, and copies the binlogs.
func (e *episode) backUp() {
	dump(e.ctx, e.primary)
	get(e.primary.Archive(e.ctx, e.TempDir()))
}

// expireBinlogs purges files whose rows are long done with.
func (e *episode) expireBinlogs() {
	for _, m := range e.mysqlServers() {
		must(m.Exec(e.ctx, "FLUSH LOCAL BINARY LOGS", "DO SLEEP(1)", "FLUSH LOCAL BINARY LOGS"))
	}
	e.letRowsAge()
	e.awaitReplica()
	for _, m := range e.mysqlServers() {
		must(m.PurgeAllBut(e.ctx, 2))
	}
}

// letRowsAge stands in for the days before anything expires: the rows so far are audited, and marked or deleted.
func (e *episode) letRowsAge() {
	e.awaitNoRows("the cleanup", fmt.Sprintf("%s AND status <> 'PUBLISHED' AND created_at < FROM_UNIXTIME(%d)",
		publishable, time.Now().Unix()))
	e.awaitAudit()
}

// withoutPrimary runs work while the application waits, and then connects it to the primary.
func (e *episode) withoutPrimary(work func()) {
	e.application.hold(func() {
		e.application.db.Close()
		e.prometheus.duringOutage(work)
		e.application.db = e.primary.DB(e, "app")
	})
}

func (e *episode) restartMySQL() {
	e.withoutPrimary(func() { must(e.primary.Restart(e.ctx)) })
}

func (e *episode) switchOver() {
	e.withoutPrimary(func() {
		e.exec("SET GLOBAL read_only = ON")
		e.primary, e.replica = e.replica, e.primary
		must(e.primary.Promote(e.ctx))
		must(e.replica.Follow(e.ctx, e.primary))
	})
}

func (e *episode) restartKafka() {
	e.prometheus.duringOutage(func() { must(e.kafka.Broker(1).Restart(e.ctx)) })
}

func (e *episode) kafkaAdmin(work func(sarama.ClusterAdmin) error) {
	c := cluster{Kafka: e.kafka, ctx: e.ctx}
	c.admin(work)
}

// setKafka changes settings of a topic or a broker, and waits until they apply.
func (e *episode) setKafka(resource sarama.ConfigResourceType, name string, settings map[string]string) {
	entries := map[string]sarama.IncrementalAlterConfigsEntry{}
	for key, value := range settings {
		entries[key] = sarama.IncrementalAlterConfigsEntry{Value: &value}
	}
	e.kafkaAdmin(func(admin sarama.ClusterAdmin) error {
		return admin.IncrementalAlterConfig(resource, name, entries, false)
	})
	must(e.kafka.Settle(e.ctx))
}

// addTopic introduces an aggregate type, which needs no change of the rules.
func (e *episode) addTopic() {
	aggregate := e.newName("invoice")
	e.createTopics(aggregate)
	e.application.hold(func() { e.application.aggregates = append(e.application.aggregates, aggregate) })
}

func (e *episode) addPartitions() {
	topic := topicOf(e.rules[0], "order")
	e.kafkaAdmin(func(admin sarama.ClusterAdmin) error {
		described, err := admin.DescribeTopics([]string{topic})
		if err != nil {
			return err
		}
		return admin.CreatePartitions(topic, int32(len(described[0].Partitions))+1, nil, false)
	})
}

// expireRecords advances the start of each partition, as the topics' retention does.
func (e *episode) expireRecords() {
	ends := maps.Clone(e.consumer.next)
	e.letRowsAge()
	for p, end := range ends {
		e.kafkaAdmin(func(admin sarama.ClusterAdmin) error {
			err := admin.DeleteRecords(p.topic, map[int32]int64{p.id: end})
			return ignore(err, sarama.ErrPolicyViolation) // a compacted topic does not expire
		})
	}
}

// compact makes a topic a compacted one, and waits until the broker has removed records. The broker cleans only closed
// segments, and those close only here, so the consumer misses nothing. The audit gets no such care.
func (e *episode) compact() {
	topic := topicOf(e.rules[0], "order")
	e.application.hold(func() {
		e.awaitDelivery()
		e.setKafka(sarama.TopicResource, topic, map[string]string{
			"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "segment.ms": "100",
		})
		e.await("compaction", func() string {
			before := e.consumer.kept[topic]
			must(e.application.write(transaction{event: usualEvent}))
			e.awaitDelivery()
			return unless(e.consumer.kept[topic] <= before, "the topic still grows")
		})
		e.setKafka(sarama.TopicResource, topic, map[string]string{"segment.ms": "604800000"})
	})
}

// rotatePasswords changes each password on the server, and then in its file.
func (e *episode) rotatePasswords() {
	password := e.newName("secret")
	e.exec("ALTER USER " + relayUser + " IDENTIFIED BY '" + password + "'")
	e.writeFile(mysqlPasswordFile, []byte(password))
	e.setKafkaPassword()
}

// rotateCertificates moves the running servers to a new authority. Meanwhile the relay trusts both.
func (e *episode) rotateCertificates() {
	authority := sandbox.NewAuthority(e, e.newName("authority"))
	ca := get(os.ReadFile(authority.CAFile()))
	e.writeFile(caFile, slices.Concat(get(os.ReadFile(e.path(caFile))), ca))
	certificate := e.issueCertificate(authority)
	reload := "ALTER INSTANCE RELOAD TLS"
	if e.primary.MariaDB() {
		reload = "FLUSH LOCAL SSL"
	}
	for _, m := range e.mysqlServers() {
		must(m.Exec(e.ctx, reload))
	}
	e.setKafka(sarama.BrokerResource, "1", map[string]string{
		"listener.name." + strings.ToLower(relayListener) + ".ssl.keystore.location": certificate.Bundle,
	})
	e.writeFile(caFile, ca)
}

func (e *episode) writeLargeTransaction() {
	e.application.hold(func() { must(e.application.write(transaction{event: usualEvent, padding: 900 << 10})) })
}

// idle writes nothing until retention has emptied the tables, which takes longer than three heartbeats.
func (e *episode) idle() {
	e.application.hold(func() { e.awaitNoRows("retention", publishable) })
}
