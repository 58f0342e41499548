package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// kind says when an action is drawn.
type kind int

const (
	harmless     kind = iota // it must cause no halt and no possible loss
	holdsBack                // harmless, and the relay delivers nothing until the next settle
	harmful                  // it calls one of the run's harm methods
	writesBadRow             // the next settle corrects the row or gives it up
)

// need is a set of servers that only some plans have.
type need int

const (
	replica need = 1 << iota
	threeBrokers
)

// action is something that people do. The application waits while do runs, except within the run's methods that wait.
type action struct {
	name   string
	kind   kind
	weight int // how often it is drawn; low for what is slow
	do     func(*run)
	needs  need
	only   func(plan) bool // nil if it fits every set-up
}

func (a *action) fits(p plan) bool { return a.only == nil || a.only(p) }

func actionNamed(name string) *action {
	if i := slices.IndexFunc(catalog, func(a action) bool { return a.name == name }); i >= 0 {
		return &catalog[i]
	}
	return nil
}

func withGTIDs(p plan) bool   { return !p.is("flavor", "8.4-nogtid") }
func withStandby(p plan) bool { return p.is("standby", "yes") }
func withBinlog(p plan) bool  { return p.is("mode", "binlog") }

// ifKnown leaves out an action if the relay is a release without that configuration key.
func ifKnown(key string, do func(*run)) func(*run) {
	return func(r *run) {
		if bytes.Contains(get(r.instances[0].command(r.ctx, "outbox-relay config example").Output()), []byte(key)) {
			do(r)
		}
	}
}

var catalog = append([]action{
	{name: "settle", do: (*run).settle},

	{name: "stop", kind: holdsBack, weight: 4, do: func(r *run) { r.stop(r.instances...) }},
	{name: "kill", kind: holdsBack, weight: 2, do: kill},
	{name: "pause", kind: holdsBack, weight: 1, do: pause},
	{name: "cut-mysql", kind: holdsBack, weight: 2, do: cutMySQL},
	{name: "cut-kafka", kind: holdsBack, weight: 1, do: cutKafka},
	{name: "stall-topic", kind: holdsBack, weight: 2, do: stallTopic},

	{name: "takeover", weight: 6, do: func(r *run) { r.stop(r.active()) }, only: withStandby},
	{name: "rotate", weight: 2, do: func(r *run) { r.db.rotate(1) }},
	{name: "purge-read", weight: 4, do: purgeRead},
	{name: "purge-archived", weight: 4, do: ifKnown("binlog_dir", purgeArchived), only: withBinlog},
	{name: "stall-kill", weight: 3, do: killDuringStall},
	{name: "backup", weight: 2, do: takeBackup},
	{name: "switch-over", weight: 5, do: switchOver, needs: replica, only: withGTIDs},
	{name: "restart-mysql", weight: 1, do: restartMySQL},
	{name: "add-column", weight: 3, do: func(r *run) { addColumn(r) }},
	{name: "drop-column", weight: 2, do: func(r *run) { r.db.exec("ALTER TABLE app.orders DROP " + addColumn(r)) }},
	{name: "swap-table", weight: 2, do: swapTable},
	{name: "set-metadata", weight: 1, do: setMetadata},
	{name: "set-compression", weight: 1, do: setCompression},
	{name: "set-checksum", weight: 1, do: func(r *run) { r.db.exec("SET GLOBAL binlog_checksum = NONE") }},
	{name: "reload", weight: 3, do: func(r *run) { addTable(r, true) }},
	{name: "add-latest", weight: 3, do: addTableLatest, only: withoutCleanup},
	{name: "remove-drained", weight: 3, do: removeDrained, only: withoutCleanup},
	{name: "move-rule", weight: 6, do: moveRule, only: withoutCleanup},

	{name: "purge", kind: harmful, weight: 10, do: purge},
	{name: "reset", kind: harmful, weight: 4, do: func(r *run) { reset(r) }},
	{name: "reset-overtake", kind: harmful, weight: 4, do: func(r *run) { refill(r, reset(r)+5) }},
	{name: "reset-purge", kind: harmful, weight: 3, do: resetAndPurge, only: withGTIDs},
	{name: "reset-keep-gtids", kind: harmful, weight: 3, do: resetKeepingGTIDs, only: withGTIDs},
	{name: "restore", kind: harmful, weight: 4, do: func(r *run) { restoreBackup(r) }},
	{name: "restore-overtake", kind: harmful, weight: 3, do: func(r *run) { refill(r, restoreBackup(r)+5) }},
	{name: "fail-over", kind: harmful, weight: 6, do: failOver, needs: replica, only: withGTIDs},
	{name: "fail-back", kind: harmful, weight: 2, do: failBack, needs: replica, only: withGTIDs},
	{name: "move", kind: harmful, weight: 4, do: move},
	{name: "set-statement", kind: harmful, weight: 3, do: setStatement},
	{name: "write-unlogged", kind: harmful, weight: 4, do: writeUnlogged, only: func(p plan) bool {
		return p.is("audit", "on") && !p.is("shape", "transient")
	}},
	{name: "reload-one", kind: harmful, weight: 8, do: reloadOne, only: withStandby},
	{name: "add-late", kind: harmful, weight: 10, do: addTableLate, only: withoutCleanup},
	{name: "remove-rule", kind: harmful, weight: 6, do: removeRule, only: withoutCleanup},
	{name: "narrow-rule", kind: harmful, weight: 8, do: narrowRule, only: withStalls},
	{name: "lose-checkpoint", kind: harmful, weight: 5, do: loseCheckpoint},
	{name: "recreate-topic", kind: harmful, weight: 5, do: recreateTopic},
	{name: "replace-cluster", kind: harmful, weight: 3, do: replaceCluster},
	{name: "empty-disk", kind: harmful, weight: 1, do: emptyDisk},
	{name: "elect-unclean", kind: harmful, weight: 1, do: electUnclean, needs: threeBrokers},
}, badRowActions()...)

func kill(r *run) {
	for _, in := range r.instances {
		if in.Daemon != nil {
			in.Kill()
			in.Daemon, r.interrupted, r.stopped = nil, true, time.Now()
		}
	}
}

func killDuringStall(r *run) {
	stallTopic(r)
	kill(r)
	r.supervise(r.instances[0], 0)
	r.letRelayRead()
	r.sleep(time.Second)
}

func pause(r *run) {
	if in := r.active(); in != nil {
		r.shell(in, "outbox-relay pause") // the operator resumes it at the next settle
	}
}

func cutMySQL(r *run) {
	r.db.isolated, r.interrupted, r.leaseAtStake = true, true, true
	r.db.expose()
	r.atSettle = append(r.atSettle, func() {
		r.db.isolated = false
		r.db.expose()
	})
}

func cutKafka(r *run) {
	r.kafka.setReachable(false)
	r.sleep(5 * loadPause)
	r.atSettle = append(r.atSettle, func() {
		r.checkMarks()
		r.kafka.setReachable(true)
	})
}

func purgeRead(r *run) {
	r.db.rotate(1)
	r.settle()
	r.settle() // the checkpoint of the first may be in the old file still
	purgeFiles(r)
}

func purge(r *run) {
	r.db.rotate(1)
	r.harmBinlog()
	purgeFiles(r)
}

func purgeFiles(r *run) {
	r.purged = true
	if r.db.replica != nil && !r.db.replica.down {
		must(r.db.replica.CatchUp(r.ctx, r.db.primary.MySQL))
	}
	retry(r.ctx, func() error {
		// A server keeps a file that a dump reads, and notices a closed connection only when it writes.
		for _, id := range query(r.ctx, r.db.primary.MySQL, "SELECT id FROM information_schema.processlist "+
			"WHERE command LIKE 'Binlog Dump%' AND user = '"+relayUser+"'") {
			_ = r.db.primary.Exec(r.ctx, "KILL "+id[0].String) // it may have ended
		}
		return r.db.primary.PurgeAllBut(r.ctx, 1)
	})
}

// reset returns the number of the last transaction before it.
func reset(r *run) (last int) {
	r.db.offline(func() {
		last = r.db.transactions()
		resetBinlog(r.ctx, r.db.primary.MySQL)
		r.harmBinlog()
	})
	r.backup = nil
	return last
}

// refill writes until the server has assigned that transaction number again.
func refill(r *run, number int) {
	for range number - r.db.transactions() {
		r.write()
	}
}

// resetAndPurge leaves a server whose purged GTIDs are exactly those that a stopped relay has read.
func resetAndPurge(r *run) {
	r.stop(r.instances...)
	read := r.storedNumber()
	r.write()
	reset(r)
	refill(r, read)
	purge(r)
}

// resetKeepingGTIDs resets the binlog, and then declares all earlier transactions as purged.
func resetKeepingGTIDs(r *run) {
	r.db.offline(func() {
		executed := dump(r.ctx, r.db.primary.MySQL).position
		resetBinlog(r.ctx, r.db.primary.MySQL)
		setExecuted(r.ctx, r.db.primary.MySQL, executed)
		r.harmBinlog()
	})
}

func takeBackup(r *run) {
	r.backup, r.backedUp = new(dump(r.ctx, r.db.primary.MySQL)), len(r.load.rows)
}

// restoreBackup returns the number of the last transaction before it.
func restoreBackup(r *run) (last int) {
	if r.backup == nil {
		takeBackup(r)
		r.letRelayRead()
	}
	r.db.offline(func() {
		last = r.db.transactions()
		restore(r.ctx, r.db.primary.MySQL, *r.backup)
	})
	r.load.undo(r.backedUp)
	r.load.connect(r.db.primary.MySQL)
	harmDatabase(r)
	return last
}

// harmDatabase notes that the primary is not what it was. The checkpoint goes back with it, if it is there.
func harmDatabase(r *run) {
	if r.harm(); r.plan.is("store", "mysql") {
		r.harmCheckpoint()
	}
}

func switchOver(r *run) {
	if r.db.replica.down {
		r.settle()
	}
	r.db.exec("SET GLOBAL read_only = ON")
	must(r.db.replica.CatchUp(r.ctx, r.db.primary.MySQL))
	promote(r)
	must(r.db.replica.Follow(r.ctx, r.db.primary.MySQL))
}

// failOver loses the primary, with transactions that the replica has not received.
func failOver(r *run) {
	if r.db.replica.down {
		r.settle()
	}
	must(r.db.replica.CatchUp(r.ctx, r.db.primary.MySQL))
	stop := "STOP REPLICA"
	if r.plan.is("flavor", "5.7") {
		stop = "STOP SLAVE"
	}
	must(r.db.replica.Exec(r.ctx, stop))
	kept := len(r.load.rows)
	r.letRelayRead()
	r.db.primary.down = true
	r.db.expose()
	r.load.undo(kept)
	promote(r)
	harmDatabase(r)
}

// failBack makes the lost primary the primary again, after it was rebuilt from the other.
func failBack(r *run) {
	failOver(r)
	switchOver(r)
}

func promote(r *run) {
	r.db.primary, r.db.replica = r.db.replica, r.db.primary
	must(r.db.primary.Promote(r.ctx))
	r.load.connect(r.db.primary.MySQL)
	r.backup, r.interrupted = nil, true
}

// move copies the tables to a new server, without their GTIDs, and gives it the old one's address.
func move(r *run) {
	r.db.offline(func() {
		old, next := r.db.primary.MySQL, r.servers.mysqlOf(r.plan.setup["flavor"], 1)
		if next == old {
			next = r.servers.mysqlOf(r.plan.setup["flavor"], 0)
		}
		restore(r.ctx, next, backup{statements: dump(r.ctx, old).statements})
		r.db.primary.MySQL = next
		if r.db.replica != nil {
			r.db.replica.MySQL = old
		}
		for _, n := range r.db.nodes() {
			n.proxy.Retarget(n.Addr())
		}
	})
	r.load.connect(r.db.primary.MySQL)
	r.backup, r.harm().earliest = nil, time.Time{}
}

func restartMySQL(r *run) {
	retry(r.ctx, func() error { return r.db.primary.Restart(r.ctx) })
	r.load.connect(r.db.primary.MySQL)
	r.interrupted = true
}

// addColumn puts a column before all others, writes a row, and returns the column's name.
func addColumn(r *run) string {
	column := fmt.Sprint("c", len(r.load.rows))
	r.db.exec("ALTER TABLE app.orders ADD " + column + " VARCHAR(64) DEFAULT 'new' FIRST")
	r.write()
	return column
}

// swapTable migrates as gh-ost does. Marks that the copy misses are lost, so polling repeats their rows.
func swapTable(r *run) {
	r.db.exec("USE app", "CREATE TABLE _orders_gho LIKE orders", "ALTER TABLE _orders_gho MODIFY event_type VARCHAR(200)",
		"INSERT INTO _orders_gho SELECT * FROM orders", "RENAME TABLE orders TO _orders_del, _orders_gho TO orders",
		"DROP TABLE _orders_del")
	r.repeats = r.repeats || r.plan.is("mode", "poll")
}

func setMetadata(r *run) {
	r.db.exec("/*!80001 SET GLOBAL binlog_row_metadata = FULL */", "/*M! SET GLOBAL binlog_row_metadata = FULL */")
}

func setCompression(r *run) {
	r.db.exec("/*!80020 SET GLOBAL binlog_transaction_compression = ON */",
		"/*M! SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10 */")
	r.load.connect(r.db.primary.MySQL)
}

// setStatement changes binlog_format for a moment, in which one of the application's sessions connects.
func setStatement(r *run) {
	r.db.exec("SET GLOBAL binlog_format = STATEMENT")
	r.write("binlog_format = STATEMENT")
	r.sleep(5 * loadPause)
	r.db.exec("SET GLOBAL binlog_format = ROW")
	r.harmBinlog()
}

func writeUnlogged(r *run) {
	if r.db.replica != nil && !r.db.replica.down { // it would stop at the relay's mark of a row that it lacks
		r.db.replica.down = true
		r.db.expose()
	}
	r.write("sql_log_bin = 0")
	r.harmBinlog().earliest = time.Time{}
}

// addTable adds the second table to the configuration, and has the active instance or all of them reload it.
func addTable(r *run, all bool) {
	r.settle()
	watchSecondTable(r, all)
}

func watchSecondTable(r *run, all bool) {
	r.watched = tables
	r.writeConfig()
	active := r.active()
	for _, in := range r.instances {
		if all && in != active {
			reload(r, in)
		}
	}
	if active != nil {
		reload(r, active)
	}
	r.settle()     // the snapshot
	r.awaitAudit() // it covers a new table in full only from its second pass
	r.load.tables, r.interrupted = tables, true
}

// reload sends SIGHUP until the instance has applied the file. It refuses to while a server seems unavailable.
func reload(r *run, in *instance) {
	var applied, refused string
	r.await("the reload", func(*instance, status) (bool, string) {
		success, failure := in.reloads(r.ctx, "success"), in.reloads(r.ctx, "failure")
		if success == "" || failure == "" || slices.Equal(in.tables, r.watched) {
			return slices.Equal(in.tables, r.watched), ""
		}
		if applied == "" {
			applied = success
		}
		if success == applied && failure != refused {
			refused = failure
			in.Signal(syscall.SIGHUP)
		}
		return success != applied, ""
	})
	in.tables = r.watched
}

// reloadOne forgets the standby, which then takes over.
func reloadOne(r *run) {
	addTable(r, false)
	r.settle()
	r.stop(r.active())
	r.harmBinlog().open = true
	for i := 0; i < patience && r.active() == nil; i++ {
		r.sleep(pollPause)
	}
	if r.plan.is("mode", "poll") { // the table's rows stay pending until someone notices
		r.settle()
		for _, in := range r.instances {
			reload(r, in)
		}
	}
}

func loseCheckpoint(r *run) {
	switch r.plan.setup["store"] {
	case "file":
		os.Remove(r.checkpointFile())
		os.Remove(r.checkpointFile() + ".backup")
	case "mysql":
		r.db.exec("DROP TABLE IF EXISTS outbox_relay.checkpoints")
	case "kafka":
		r.kafka.deleteTopics(r.kafka.checkpointTopic())
	}
	r.harmCheckpoint()
}

func recreateTopic(r *run) {
	r.kafka.deleteTopics(r.kafka.topic(tables[0]))
	r.kafka.partitions = 5 - r.kafka.partitions // 2 and 3 in turn
	r.kafka.createTopic(tables[0])
	r.harmKafka(time.Time{}, tables[0]).newTopics = true
}

func replaceCluster(r *run) {
	old, next := r.kafka, r.servers.kafkaOf(1, 1)
	if next == old.Kafka {
		next = r.servers.kafkaOf(1, 0)
	}
	old.setReachable(false)
	old.deleteTopics("")
	r.useCluster(next)
	harmBroker(r).newTopics = true
}

// emptyDisk removes the run's partitions from every broker.
func emptyDisk(r *run) {
	must(r.kafka.Stop(r.ctx))
	for id := range len(r.kafka.Addrs()) {
		for _, dir := range get(filepath.Glob(filepath.Join(r.kafka.Broker(id+1).DataDir(), "*"+r.kafka.name+"*"))) {
			must(os.RemoveAll(dir))
		}
	}
	must(r.kafka.Start(r.ctx))
	harmBroker(r)
}

func harmBroker(r *run) *harm {
	h := r.harmKafka(time.Time{}, tables...)
	if r.plan.is("store", "kafka") {
		r.harmCheckpoint()
	}
	return h
}

// electUnclean lets broker 3 fall behind, and then makes it the only replica. Freezing a broker costs less than
// restarting it.
func electUnclean(r *run) {
	if len(r.kafka.Addrs()) == 1 { // the cluster was replaced
		return
	}
	r.settle()
	only := func(b *sandbox.Broker) func(*sarama.PartitionMetadata) bool {
		return func(p *sarama.PartitionMetadata) bool { return p.Leader == b.ID() && len(p.Isr) == 1 }
	}
	leader, follower := r.kafka.Broker(2), r.kafka.Broker(3)
	must(follower.Pause())
	r.kafka.awaitPartitions(only(leader))
	for range 3 { // the follower may yet receive the first
		r.letRelayRead()
	}
	must(leader.Pause())
	must(follower.Resume())
	r.kafka.awaitPartitions(only(follower))
	must(leader.Resume())
	r.kafka.awaitPartitions(func(p *sarama.PartitionMetadata) bool { return len(p.Isr) == 2 })
	r.harmKafka(r.settled, tables...)
}
