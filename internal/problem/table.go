package problem

import (
	"cmp"
	"slices"
	"strings"
)

// Traits are what holds for all problems of one code.
type Traits struct {
	Code Code
	// Title heads the problem on the page. By default it is the code in words.
	Title string
	Stop  Stop
	Lack  Lack
	// Grave is set if rows are at risk even while publishing goes on.
	Grave bool
	// KeepsRows is set if the problem explains why rows stay pending in their table.
	KeepsRows bool
	// Advice is the step of a problem whose source knows no better one. It has no command, which would need the flags
	// of the run.
	Advice Step

	// flow says what is still being published. If it is empty, [Problem.Impact] derives that from Problem.Blocks.
	flow string
	// risk says whether data is at risk. It must be true in both modes, on a standby, and for every reason that
	// riskByReason does not list.
	risk         string
	riskByReason map[string]string

	// Fixable is set if the fix command works on the problem. For any other it prints the steps.
	Fixable bool
	// fixText leads up to the fix command, if that can end the problem without giving up rows.
	fixText string
	// fixTakes are the kinds of steps that fix takes itself.
	fixTakes []Kind
}

// Stop says how a problem keeps the checkpoint from advancing. It is zero for one that does not.
type Stop int

const (
	Wait   Stop = iota + 1 // until the cause is gone
	Outage                 // until a server can be used again
	Halt                   // until an operator acts
)

// Lack says what Kafka lacks because of a problem. It is zero if rows only wait, or are not affected.
type Lack int

const (
	LacksRows    Lack = iota + 1 // the rows that the problem counts
	LacksUpdates                 // the current values of those rows, which another problem may count too
	MayLackRows                  // possibly rows that nothing has counted
)

var (
	endStall = Do("resolve the stall first; until then, a restart, a reload or a skip would lose the waiting rows")
	seeLog   = Do("see the relay's log for the cause")
)

const unknownRisk = "The relay cannot tell whether this puts rows at risk."

// table has every code, the most urgent first. A cause must come before its effects.
var table = []Traits{
	{
		Code: OnlyCopy, Title: "do not restart", Grave: true,
		flow:   "Rows for the stalled topics wait in this process.",
		risk:   "These rows are at risk: the relay could not read them from the binlog again.",
		Advice: endStall,
	},
	{
		Code: PoisonRow, Title: "halted at a poison row", Stop: Halt, Fixable: true,
		flow: allRowsWait, risk: notLost,
		Advice: Do("change the row's rule so that it can be published, and reload").Restarting(),
	},
	{
		Code: BinlogPurged, Title: "halted at purged binlogs", Stop: Halt, Lack: MayLackRows, Fixable: true,
		flow:    allRowsWait,
		risk:    "Rows in the purged binlogs may be missing from Kafka. Do not delete them from their tables.",
		Advice:  Do("put a backup of the purged binlogs into source.binlog_dir, and restart").Restarting(),
		fixText: "unless you have a backup of the purged binlogs, continue and publish the rows from their tables with",
	},
	{
		Code: ServerCopied, Stop: Halt, Lack: MayLackRows, Fixable: true,
		flow:   allRowsWait,
		risk:   "Rows that are not in this server's binlog may be missing from Kafka. Do not delete outbox rows.",
		Advice: Do("point source.address at the original server, and restart").Restarting(),
	},
	{
		Code: Halted, Stop: Halt, Fixable: true,
		flow: allRowsWait,
		risk: "Depending on the cause, some rows may need a repair. Do not delete outbox rows or purge binlogs.",
		riskByReason: map[string]string{
			"columns": notLost, "columns_unknown": notLost, "privilege": notLost, "spool_full": notLost,
		},
		Advice: Do("remove the cause as docs/fix/halts.md describes, and restart").Restarting(),
	},
	{
		Code: SourceFailed,
		flow: "Nothing is being published from this source.", risk: notLost,
		Advice: Do("remove the cause; the relay restarts this source automatically"),
	},
	{
		Code: Paused, Stop: Wait,
		flow: "This instance publishes nothing while it is paused.", risk: notLost,
		Advice: Do("resume the relay before MySQL purges the binlogs that it has not read"),
	},
	{
		Code: MySQLUnavailable, Title: "MySQL is unavailable", Stop: Outage,
		flow: "This instance cannot publish new rows until it can use MySQL.", risk: notLost,
		Advice: Do("check that MySQL is running and that source.address is correct; the relay reconnects automatically"),
	},
	{
		Code: SourceStale, Title: "the source is stale", Stop: Wait,
		flow: "Some or all new rows are delayed.", risk: notLost,
		Advice: Do("start the server's replication, or end the transaction that holds the rows"),
	},
	{
		Code: KafkaUnavailable, Title: "Kafka is unavailable", Stop: Outage,
		flow: "This instance cannot publish until it can use Kafka.", risk: notLost,
		Advice: Do("check that the brokers are running and that kafka.brokers is correct"),
	},
	{
		Code: TopicStalled, Title: "a topic is stalled", Stop: Wait, Fixable: true,
		flow: "Rows for a stalled topic wait while the relay keeps retrying.", risk: notLost,
		Advice: Do("check that the relay can reach the topic's brokers, and see their logs"),
	},
	{
		Code: PublishingStuck, Title: "publishing is stuck", Stop: Wait,
		flow: "New rows of all topics are delayed.", risk: notLost,
		Advice: Do("check the brokers' logs, their disks and the relay's quota"),
	},
	{
		Code: CheckpointFailing, Title: "the checkpoint cannot be used", Stop: Wait,
		flow: "This instance cannot record its progress, so publishing may stop and a restart may publish duplicates.",
		risk: notLost,
		Advice: Do("if a backup has locked the checkpoint store, wait for the backup or stop it; " +
			"otherwise check that the store responds and is writable"),
	},
	{
		Code: StandbyUnfit, Title: "this standby cannot safely take over",
		flow:   "This instance is not publishing.",
		risk:   "A failover to this instance could stop publishing, skip rows or publish duplicates.",
		Advice: Do("give this standby the same configuration and access as the active instance"),
	},
	{
		Code: TableRenamed, Lack: MayLackRows,
		flow:   "New rows of a renamed table are not being published. This problem does not affect other tables.",
		risk:   "Those rows are missing from Kafka until a rule covers the table, and MySQL must keep them until then.",
		Advice: Do("add a rule for the new name, and reload").Restarting(),
	},
	{
		Code: TableFailing, Title: "a table is failing",
		flow:   "The relay keeps retrying. Until it succeeds, publishing or cleanup of the affected rows is delayed.",
		risk:   notLost,
		Advice: Do("check the table's columns, privileges and locks; the relay retries automatically"),
	},
	{
		Code: PurgeNear, Title: "unread binlogs may soon be purged",
		risk:   "Rows are at risk: after the purge, the relay could recover them only from their tables or a backup.",
		Advice: Do("raise the binlog retention, and let the relay catch up"),
	},
	{
		Code: PossibleLoss, Title: "rows may be missing", Lack: MayLackRows, Grave: true, KeepsRows: true, Fixable: true,
		risk:     "Missing rows can be published as long as their table or the binlog still has them.",
		Advice:   Do("stop the jobs that delete outbox rows or purge binlogs, and restore the rows that are gone"),
		fixText:  "to publish the rows that are missing from Kafka and resolve this problem, run",
		fixTakes: []Kind{Find, Publish, Finish},
	},
	{
		Code: ServerRestored, Fixable: true,
		risk:   "New rows may reuse ids that are already in Kafka. Consumers that deduplicate by id would drop them.",
		Advice: Do("raise AUTO_INCREMENT above the highest id in Kafka, and tell the owners of the consumers"),
	},
	{
		Code: CheckpointLost, Fixable: true,
		risk:   "Consumers may receive duplicates of rows that were already published.",
		Advice: Do("tell the owners of the consumers to expect duplicates"),
	},
	{
		Code: DeadLetters, Lack: LacksRows, KeepsRows: true, Fixable: true,
		risk:     "These rows are missing from their topics. Their dead letters expire with the dead-letter retention.",
		Advice:   Do("remove the causes of the dead letters, and redrive them"),
		fixText:  "remove the causes of the dead letters, and then run",
		fixTakes: []Kind{Publish},
	},
	{
		Code: RowsSkipped, Lack: LacksRows, KeepsRows: true, Fixable: true,
		risk:     "These rows are missing from Kafka. They can be published as long as they are still in their table.",
		Advice:   Do("correct the rows, their rule or their topic"),
		fixText:  "correct the rows, their rule or their topic, and then run",
		fixTakes: []Kind{Find, Publish},
	},
	{
		Code: RowsUpdated, Lack: LacksUpdates, KeepsRows: true, Fixable: true,
		risk:     staleValues,
		Advice:   Do("insert the current values as new rows, if consumers need them"),
		fixText:  "to publish the current values and resolve this problem, run",
		fixTakes: []Kind{Find, Publish},
	},
	{
		Code: RowsFilled, Lack: LacksUpdates, KeepsRows: true, Fixable: true,
		risk:   staleValues,
		Advice: Do("insert the current values as new rows, if consumers need them"),
		fixText: "a consumer that deduplicates by id would drop a second record, and needs a new event instead; " +
			"for other consumers, if the change filled in placeholders or erased data, publish the current values with",
	},
	{
		Code: AuditUnknown, Title: "the audit cannot check some rows", Fixable: true,
		risk:     "If any of these rows were missing from Kafka, the audit would not report it.",
		Advice:   Do("give the table what the audit needs; see docs/run/audit.md#what-the-audit-covers"),
		fixText:  "to check the rows again and resolve this problem, run",
		fixTakes: []Kind{Find, Publish, Finish},
	},
	{
		Code: AuditFailing, Title: "the audit is not keeping up",
		risk:   "Until the audit catches up, a row that is missing from Kafka could go unnoticed.",
		Advice: Do("resolve whatever the audit is waiting for, and check that the relay may read its tables and topics"),
	},
	{
		Code: MarkingFailing, Title: "rows cannot be marked or deleted", KeepsRows: true,
		risk:   "This problem loses no rows, but published rows stay pending in their table.",
		Advice: Do("check the relay's privileges, that the server is writable, and that no lock is held for long"),
	},
	{
		Code: RowsPending, Title: "leftover rows", Fixable: true,
		risk:   "The rows are still in their table, but some of them may be missing from Kafka.",
		Advice: Do("if consumers do not need the rows, mark or delete them; see docs/run/cleanup.md"),
		fixText: "to mark or delete the rows that are in Kafka, " +
			"and publish the rows that were missed since the relay's first start, run",
		fixTakes: []Kind{Find, Publish, Finish},
	},
	{
		Code: RetentionFailing, Title: "old rows are not being deleted",
		risk:   "The affected rows stay in their table instead of being deleted, so the table may keep growing.",
		Advice: Do("remove the cause; the relay then resumes deleting automatically"),
	},
	{
		Code:   ReloadFailed,
		risk:   "Your changes are not in effect, so any table that they add is not being published.",
		Advice: Do("correct the cause and reload; do not restart while the file is invalid").Restarting(),
	},
	{
		Code: SourceWarning,
		flow: "The relay keeps running.",
		risk: "Depending on the warning, rows could be delayed or missed until its cause is corrected.",
		riskByReason: map[string]string{
			"login": "This problem loses no rows, but publishing would stop if the open connections were closed.",
		},
		Advice: Do("correct that on the MySQL server; the relay checks again automatically"),
	},
	{
		Code: KafkaWarning, Title: "Kafka warning",
		risk: unknownRisk,
		riskByReason: map[string]string{
			"quota":               "This problem loses no rows, but they are published late.",
			"record_age":          "Records are at risk if they grow older than that limit.",
			"dead_letters_denied": "Rows that became dead letters could go unnoticed.",
		},
		Advice: Do("raise that limit in Kafka"),
	},
	{
		Code:   RuleWarning,
		risk:   "If the rules are not what you intended, rows may be duplicated, left out or published in the wrong form.",
		Advice: Do("unless that is intended, correct the rules and reload").Restarting(),
	},
	{
		Code:   StdoutOnly,
		flow:   "Records are printed instead of being published.",
		risk:   "Consumers receive none of these rows from this run.",
		Advice: Do("to publish to Kafka, run the relay without --sink stdout and --dry-run").Restarting(),
	},
	{
		Code: Other, Title: "warning",
		risk:   unknownRisk,
		Advice: seeLog,
	},
}

// Views of the table, mostly for Problem.Follows. Do not modify them.
var (
	Codes   = Where(func(Traits) bool { return true })
	Halts   = Where(func(t Traits) bool { return t.Stop == Halt })
	Outages = Where(func(t Traits) bool { return t.Stop == Outage })
	Stops   = Where(func(t Traits) bool { return t.Stop != 0 })
	Keepers = Where(func(t Traits) bool { return t.KeepsRows })
)

// Where returns the codes whose traits match, the most urgent first.
func Where(match func(Traits) bool) (codes []Code) {
	for _, t := range table {
		if match(t) {
			codes = append(codes, t.Code)
		}
	}
	return slices.Clip(codes)
}

// TraitsOf returns a code's row of the table. The code of a newer relay is treated like Other.
func TraitsOf(code Code) Traits {
	t := Traits{Code: code, Advice: seeLog, risk: unknownRisk}
	if i := rank(code); i < len(table) {
		t = table[i]
	}

	t.Title = cmp.Or(t.Title, strings.ReplaceAll(string(code), "_", " "))
	return t
}

// rank returns a code's index in the table. An unknown code comes last.
func rank(code Code) int {
	if i := slices.Index(Codes, code); i >= 0 {
		return i
	}
	return len(Codes)
}
