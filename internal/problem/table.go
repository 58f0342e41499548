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

// table has every code, the most urgent first. A cause must come before its effects.
var table = []Traits{
	{Code: OnlyCopy, Title: "do not restart", Grave: true},
	{Code: PoisonRow, Title: "halted at a poison row", Stop: Halt, Fixable: true},
	{
		Code: BinlogPurged, Title: "halted at purged binlogs", Stop: Halt, Lack: MayLackRows, Fixable: true,
		fixText: "unless a backup has those binlogs, continue and publish the rows from their tables with",
	},
	{Code: ServerCopied, Stop: Halt, Lack: MayLackRows, Fixable: true},
	{Code: Halted, Stop: Halt, Fixable: true},
	{Code: SourceFailed},
	{Code: Paused, Stop: Wait},
	{Code: MySQLUnavailable, Title: "MySQL is unavailable", Stop: Outage},
	{Code: SourceStale, Title: "the source is stale", Stop: Wait},
	{Code: KafkaUnavailable, Title: "Kafka is unavailable", Stop: Outage},
	{Code: TopicStalled, Title: "a topic is stalled", Stop: Wait},
	{Code: PublishingStuck, Title: "publishing is stuck", Stop: Wait},
	{Code: CheckpointFailing, Title: "the checkpoint cannot be used", Stop: Wait},
	{Code: StandbyUnfit, Title: "this standby is not fit to take over"},
	{Code: TableRenamed, Lack: MayLackRows},
	{Code: TableFailing, Title: "a table fails"},
	{Code: PurgeNear, Title: "a purge is near"},
	{
		Code: PossibleLoss, Title: "rows may be missing", Lack: MayLackRows, Grave: true, KeepsRows: true, Fixable: true,
		fixText:  "to publish the rows that Kafka lacks and close this, run",
		fixTakes: []Kind{Find, Publish, Finish},
	},
	{Code: ServerRestored, Fixable: true},
	{Code: CheckpointLost, Fixable: true},
	{
		Code: DeadLetters, Lack: LacksRows, KeepsRows: true, Fixable: true,
		fixText:  "remove their causes, and then run",
		fixTakes: []Kind{Publish},
	},
	{
		Code: RowsSkipped, Lack: LacksRows, KeepsRows: true, Fixable: true,
		fixText:  "correct the rows, their rule or their topic, and then run",
		fixTakes: []Kind{Find, Publish},
	},
	{
		Code: RowsUpdated, Lack: LacksUpdates, KeepsRows: true, Fixable: true,
		fixText:  "to publish the current values and close this, run",
		fixTakes: []Kind{Find, Publish},
	},
	{
		Code: RowsFilled, Lack: LacksUpdates, KeepsRows: true, Fixable: true,
		fixText: "if it filled in placeholders, publish the current values with",
	},
	{
		Code: AuditUnknown, Title: "the audit cannot check some rows", Fixable: true,
		fixText:  "to check the rows again and close this, run",
		fixTakes: []Kind{Find, Publish, Finish},
	},
	{Code: AuditFailing, Title: "the audit is not keeping up"},
	{Code: MarkingFailing, Title: "marking fails", KeepsRows: true},
	{
		Code: RowsPending, Fixable: true,
		fixText:  "to mark or delete those that Kafka has, and publish the missing ones, run",
		fixTakes: []Kind{Find, Publish, Finish},
	},
	{Code: RetentionFailing, Title: "retention keeps rows"},
	{Code: ReloadFailed},
	{Code: SourceWarning},
	{Code: KafkaWarning, Title: "Kafka warning"},
	{Code: RuleWarning},
	{Code: StdoutOnly},
	{Code: Other, Title: "warning"},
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

// TraitsOf returns a code's row of the table. The code of a newer relay has only a title.
func TraitsOf(code Code) Traits {
	t := Traits{Code: code}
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
