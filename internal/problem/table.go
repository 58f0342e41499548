package problem

import (
	"cmp"
	"slices"
	"strings"
)

// This file has the table that defines the properties of each problem code: how urgent the code is, how it affects
// publishing, whether rows are at risk, and what an operator or `fix` can do. The list of problems, the status page,
// the metrics and `fix` all read this one table, so they cannot disagree about a code.

// Traits are the properties that all problems of one code share.
type Traits struct {
	Code Code
	// Title is the problem's heading on the status page. The default is the code, with spaces for underscores.
	Title   string
	Stop    StopKind
	Missing MissingData
	// RowsAtRisk is set if the problem puts rows at risk even though publishing may continue.
	RowsAtRisk bool
	// KeepsRowsPending is set if the problem can be the reason why rows stay pending in their table.
	KeepsRowsPending bool
	// DefaultStep is shown for a problem that was reported without steps. It has no command, because [List] adds the step
	// after the relay's flags, such as --config, have been added to the commands.
	DefaultStep Step

	// publishingText says what is still being published. If it is empty, [Problem.Impact] chooses a general sentence from
	// Problem.Blocks.
	publishingText string
	// riskText says whether data is at risk. It must be true in binlog mode, in poll mode, on a standby, and for every
	// Problem.Reason that riskByReason does not list.
	riskText string
	// riskByReason replaces riskText for particular values of Problem.Reason.
	riskByReason map[string]string

	// Fixable is set if `outbox-relay fix` can work on the problem. For other problems, `fix` only prints the steps.
	Fixable bool
	// fixText is the text of the step that runs `fix`, if `fix` can resolve the problem without discarding rows.
	// [Problem.WithFix] has its own texts for poison rows, stalled topics and copied or restored servers.
	fixText string
	// kindsDoneByFix are the kinds of manual steps that `fix` performs itself. [Problem.WithFix] hides those steps.
	kindsDoneByFix []Kind
}

// StopKind says how a problem keeps the checkpoint from advancing. It is zero if the problem does not do that.
type StopKind int

const (
	Wait   StopKind = iota + 1 // the relay continues once the cause is gone
	Outage                     // the relay continues once it can use MySQL or Kafka again
	Halt                       // the relay continues only after an operator has acted
)

// MissingData says what is missing from Kafka because of a problem. It is zero if rows are only waiting, or are not
// affected.
type MissingData int

const (
	RowsMissing      MissingData = iota + 1 // the rows in Problem.Rows are missing
	UpdatesMissing                          // their current values are missing; another problem may count the same rows
	RowsMayBeMissing                        // an unknown number of rows may be missing
)

// These default steps are also used outside the table.
var (
	resolveStallFirst = Do(
		"resolve the stall first; until then, a restart, a reload or a skip would lose the waiting rows")
	seeLog = Do("see the relay's log for the cause")
)

const unknownRisk = "The relay cannot tell whether this puts rows at risk."

// traitsTable has a row for every code, with the most urgent code first. A code must come before the codes that it can
// cause, because [List] processes problems in this order and merges each effect into a cause that is already listed. In
// a DefaultStep, Do builds a step without a command, and Restarting marks a step that restarts or reloads the relay.
var traitsTable = []Traits{
	{
		Code: OnlyCopy, Title: "do not restart", RowsAtRisk: true,
		publishingText: "Rows for the stalled topics wait in this process.",
		riskText:       "These rows are at risk: the relay could not read them from the binlog again.",
		DefaultStep:    resolveStallFirst,
	},
	{
		Code: PoisonRow, Title: "halted at a poison row", Stop: Halt, Fixable: true,
		publishingText: allRowsWait, riskText: notLost,
		DefaultStep: Do("change the row's rule so that it can be published, and reload").Restarting(),
	},
	{
		Code: BinlogPurged, Title: "halted at purged binlogs", Stop: Halt, Missing: RowsMayBeMissing, Fixable: true,
		publishingText: allRowsWait,
		riskText:       "Rows in the purged binlogs may be missing from Kafka. Do not delete them from their tables.",
		DefaultStep:    Do("put a backup of the purged binlogs into source.binlog_dir, and restart").Restarting(),

		fixText: "unless you have a backup of the purged binlogs, continue and publish the rows from their tables with",
	},
	{
		Code: ServerCopied, Stop: Halt, Missing: RowsMayBeMissing, Fixable: true,
		publishingText: allRowsWait,
		riskText:       "Rows that are not in this server's binlog may be missing from Kafka. Do not delete outbox rows.",
		DefaultStep:    Do("point source.address at the original server, and restart").Restarting(),
	},
	{
		Code: Halted, Stop: Halt, Fixable: true,
		publishingText: allRowsWait,
		riskText:       "Depending on the cause, some rows may need a repair. Do not delete outbox rows or purge binlogs.",
		riskByReason: map[string]string{
			"columns": notLost, "columns_unknown": notLost, "privilege": notLost, "spool_full": notLost,
		},
		DefaultStep: Do("remove the cause as docs/fix/halts.md describes, and restart").Restarting(),
	},
	{
		Code:           SourceFailed,
		publishingText: "Nothing is being published from this source.", riskText: notLost,
		DefaultStep: Do("remove the cause; the relay restarts this source automatically"),
	},
	{
		Code: Paused, Stop: Wait,
		publishingText: "This instance publishes nothing while it is paused.", riskText: notLost,
		DefaultStep: Do("resume the relay before MySQL purges the binlogs that it has not read"),
	},
	{
		Code: MySQLUnavailable, Title: "MySQL is unavailable", Stop: Outage,
		publishingText: "This instance cannot publish new rows until it can use MySQL.", riskText: notLost,
		DefaultStep: Do("check that MySQL is running, that source.address is correct, and that no firewall blocks the " +
			"network path; the relay reconnects automatically"),
	},
	{
		Code: SourceStale, Title: "the source is stale", Stop: Wait,
		publishingText: "Some or all new rows are delayed.", riskText: notLost,
		DefaultStep: Do("start the server's replication, or end the transaction that holds the rows"),
	},
	{
		Code: KafkaUnavailable, Title: "Kafka is unavailable", Stop: Outage,
		publishingText: "This instance cannot publish until it can use Kafka.", riskText: notLost,
		DefaultStep: Do("check that the brokers are running and that kafka.brokers is correct"),
	},
	{
		Code: TopicStalled, Title: "a topic is stalled", Stop: Wait, Fixable: true,
		publishingText: "Rows for a stalled topic wait while the relay keeps retrying.", riskText: notLost,
		DefaultStep: Do("check that the relay can reach the topic's brokers, and see their logs"),
	},
	{
		Code: PublishingStuck, Title: "publishing is stuck", Stop: Wait,
		publishingText: "New rows of all topics are delayed.", riskText: notLost,
		DefaultStep: Do("check the brokers' logs, their disks and the relay's quota"),
	},
	{
		Code: CheckpointFailing, Title: "the checkpoint cannot be used", Stop: Wait,
		publishingText: "This instance cannot record its progress, so publishing may stop and a restart may " +
			"publish duplicates.",
		riskText: notLost,
		DefaultStep: Do("if a backup has locked the checkpoint store, wait for the backup or stop it; " +
			"otherwise check that the store responds and is writable"),
	},
	{
		Code: StandbyUnfit, Title: "this standby cannot safely take over",
		publishingText: "This instance is not publishing.",
		riskText:       "A failover to this instance could stop publishing, skip rows or publish duplicates.",
		DefaultStep:    Do("give this standby the same configuration and access as the active instance"),
	},
	{
		Code: TableRenamed, Missing: RowsMayBeMissing,
		publishingText: "New rows of a renamed table are not being published. This problem does not affect other tables.",

		riskText: "Those rows are missing from Kafka until a rule covers the table, and MySQL must keep them until then.",

		DefaultStep: Do("add a rule for the new name, and reload").Restarting(),
	},
	{
		Code: TableFailing, Title: "a table is failing",
		publishingText: "The relay keeps retrying. Until it succeeds, publishing or cleanup of the affected rows is delayed.",
		riskText:       notLost,
		DefaultStep:    Do("check the table's columns, privileges and locks; the relay retries automatically"),
	},
	{
		Code: PurgeNear, Title: "unread binlogs may soon be purged",
		riskText:    "Rows are at risk: after the purge, the relay could recover them only from their tables or a backup.",
		DefaultStep: Do("raise the binlog retention, and let the relay catch up"),
	},
	{
		Code: PossibleLoss, Title: "rows may be missing", Missing: RowsMayBeMissing,
		RowsAtRisk: true, KeepsRowsPending: true, Fixable: true,
		riskText:       "Missing rows can be published as long as their table or the binlog still has them.",
		DefaultStep:    Do("stop the jobs that delete outbox rows or purge binlogs, and restore the rows that are gone"),
		fixText:        "to publish the rows that are missing from Kafka and resolve this problem, run",
		kindsDoneByFix: []Kind{Find, Publish, Finish},
	},
	{
		Code: ServerRestored, Fixable: true,
		riskText:    "New rows may reuse ids that are already in Kafka. Consumers that deduplicate by id would drop them.",
		DefaultStep: Do("raise AUTO_INCREMENT above the highest id in Kafka, and tell the owners of the consumers"),
	},
	{
		Code: CheckpointLost, Fixable: true,
		riskText:    "Consumers may receive duplicates of rows that were already published.",
		DefaultStep: Do("tell the owners of the consumers to expect duplicates"),
	},
	{
		Code: DeadLetters, Missing: RowsMissing, KeepsRowsPending: true, Fixable: true,
		riskText:       "These rows are missing from their topics. Their dead letters expire with the dead-letter retention.",
		DefaultStep:    Do("remove the causes of the dead letters, and redrive them"),
		fixText:        "remove the causes of the dead letters, and then run",
		kindsDoneByFix: []Kind{Publish},
	},
	{
		Code: RowsSkipped, Missing: RowsMissing, KeepsRowsPending: true, Fixable: true,
		riskText:       "These rows are missing from Kafka. They can be published while their table or the binlog has them.",
		DefaultStep:    Do("correct the rows, their rule or their topic"),
		fixText:        "correct the rows, their rule or their topic, and then run",
		kindsDoneByFix: []Kind{Find, Publish},
	},
	{
		Code: RowsUpdated, Missing: UpdatesMissing, KeepsRowsPending: true, Fixable: true,
		riskText:       staleValues,
		DefaultStep:    Do("insert the current values as new rows, if consumers need them"),
		fixText:        "to publish the current values and resolve this problem, run",
		kindsDoneByFix: []Kind{Find, Publish},
	},
	{
		Code: RowsFilled, Missing: UpdatesMissing, KeepsRowsPending: true, Fixable: true,
		riskText:    staleValues,
		DefaultStep: Do("insert the current values as new rows, if consumers need them"),
		fixText: "a consumer that deduplicates by id would drop a second record, and needs a new event instead; " +
			"for other consumers, if the change filled in placeholders or erased data, publish the current values with",
	},
	{
		Code: AuditUnknown, Title: "the audit cannot check some rows", Fixable: true,
		riskText:       "If any of these rows were missing from Kafka, the audit would not report it.",
		DefaultStep:    Do("give the table what the audit needs; see docs/run/audit.md#what-the-audit-covers"),
		fixText:        "to check the rows again and resolve this problem, run",
		kindsDoneByFix: []Kind{Find, Publish, Finish},
	},
	{
		Code: AuditFailing, Title: "the audit is not keeping up",
		riskText:    "Until the audit catches up, a row that is missing from Kafka could go unnoticed.",
		DefaultStep: Do("resolve whatever the audit is waiting for, and check that the relay may read its tables and topics"),
	},
	{
		Code: MarkingFailing, Title: "rows cannot be marked or deleted", KeepsRowsPending: true,
		riskText:    "This problem loses no rows, but published rows stay pending in their table.",
		DefaultStep: Do("check the relay's privileges, that the server is writable, and that no lock is held for long"),
	},
	{
		Code: RowsPending, Title: "leftover rows", Fixable: true,
		riskText:    "The rows are still in their table, but some of them may be missing from Kafka.",
		DefaultStep: Do("if consumers do not need the rows, mark or delete them; see docs/run/cleanup.md"),
		fixText: "to mark or delete the rows that are in Kafka, " +
			"and publish the rows that were missed since the relay's first start, run",
		kindsDoneByFix: []Kind{Find, Publish, Finish},
	},
	{
		Code: RetentionFailing, Title: "old rows are not being deleted",
		riskText:    "The affected rows stay in their table instead of being deleted, so the table may keep growing.",
		DefaultStep: Do("remove the cause; the relay then resumes deleting automatically"),
	},
	{
		Code:        ReloadFailed,
		riskText:    "Your changes are not in effect, so any table that they add is not being published.",
		DefaultStep: Do("correct the cause and reload; do not restart while the file is invalid").Restarting(),
	},
	{
		Code:           SourceWarning,
		publishingText: "The relay keeps running.",
		riskText:       "Depending on the warning, rows could be delayed or missed until its cause is corrected.",
		riskByReason: map[string]string{
			"login": "This problem loses no rows, but publishing would stop if the open connections were closed.",
		},
		DefaultStep: Do("correct that on the MySQL server; the relay checks again automatically"),
	},
	{
		Code: KafkaWarning, Title: "Kafka warning",
		riskText: unknownRisk,
		riskByReason: map[string]string{
			"quota":               "This problem loses no rows, but they are published late.",
			"record_age":          "Records are at risk if they grow older than that limit.",
			"dead_letters_denied": "Rows that became dead letters could go unnoticed.",
		},
		DefaultStep: Do("raise that limit in Kafka"),
	},
	{
		Code:     RuleWarning,
		riskText: "If the rules are not what you intended, rows may be duplicated, left out or published in the wrong form.",
		riskByReason: map[string]string{
			"columns": "This problem loses no rows, but the relay stops publishing at the first row of this table.",
		},

		DefaultStep: Do("unless that is intended, correct the rules and reload").Restarting(),
	},
	{
		Code:           StdoutOnly,
		publishingText: "Records are printed instead of being published.",
		riskText:       "Consumers receive none of these rows from this run.",
		DefaultStep:    Do("to publish to Kafka, run the relay without --sink stdout and --dry-run").Restarting(),
	},
}

// These groups of codes are derived from the table, mostly for use in Problem.Follows. Do not modify them.
var (
	Codes              = CodesWhere(func(Traits) bool { return true })
	Halts              = CodesWhere(func(t Traits) bool { return t.Stop == Halt })
	Outages            = CodesWhere(func(t Traits) bool { return t.Stop == Outage })
	Stops              = CodesWhere(func(t Traits) bool { return t.Stop != 0 })
	KeepingRowsPending = CodesWhere(func(t Traits) bool { return t.KeepsRowsPending })
)

// CodesWhere returns the codes whose traits match, the most urgent first.
func CodesWhere(match func(Traits) bool) (codes []Code) {
	for _, t := range traitsTable {
		if match(t) {
			codes = append(codes, t.Code)
		}
	}
	return slices.Clip(codes)
}

// TraitsOf returns the traits of a code, with the default Title filled in. An unknown code, which a newer relay may
// report, gets an unknown risk and the advice to see the log.
func TraitsOf(code Code) Traits {
	t := Traits{Code: code, DefaultStep: seeLog, riskText: unknownRisk}
	if i := urgencyRank(code); i < len(traitsTable) {
		t = traitsTable[i]
	}

	t.Title = cmp.Or(t.Title, strings.ReplaceAll(string(code), "_", " "))
	return t
}

// urgencyRank returns a code's index in the table. An unknown code comes last.
func urgencyRank(code Code) int {
	if i := slices.Index(Codes, code); i >= 0 {
		return i
	}
	return len(Codes)
}
