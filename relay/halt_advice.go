package relay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// A skip ends a halt at a poison row, but loses the row. This file writes the advice that comes before the skip: the
// change to a rule, a topic or a limit that lets the row be published. It also checks that a dead letter could be
// written, before the operator asks for one.

// topicTimeout limits each query about the dead-letter topic.
const topicTimeout = 3 * time.Second

// poisonRemedy returns the change that publishes the row.
func poisonRemedy(p *poison.Poison) problem.Steps {
	if len(p.Steps) > 0 {
		return p.Steps
	}
	if routed, ok := errors.AsType[*router.Poison](p.Err); ok {
		return problem.Hint(ruleRemedy(routed))
	}
	return problem.Hint(topicRemedy(p))
}

// ruleRemedy returns the remedy for a row that its rule cannot turn into a record.
func ruleRemedy(p *router.Poison) string {
	rule := fmt.Sprintf("tables[%d]", p.Rule)
	field := rule + "." + p.Field
	fallback := "give the column a fallback such as |or:'none' in " + field
	switch template := !strings.HasPrefix(p.Field, "debezium."); {
	case p.Reason == router.ReasonUnmatched:
		return "add a rule for " + p.Table + " that matches the row, such as a last one without conditions, and reload"
	case p.Reason == router.ReasonMissingColumn:
		return "make the writer use binlog_row_image=FULL (for many rows, see docs/fix/halts.md#rows-without-all-columns)"
	case p.Reason == router.ReasonUndecodable:
		return "if --assume-columns gave the column a wrong CHARSET, correct that and restart"
	case p.Reason == router.ReasonNullKey:
		return "set " + rule + ".null_key to allow (such rows are not ordered), or " + fallback + ", and reload"
	case p.Reason == router.ReasonNullValue:
		return fallback + ", or set " + rule + ".tombstone to true if NULL should delete the key, and reload"
	case template && (p.Reason == router.ReasonNullTopic || p.Reason == router.ReasonNullInTemplate):
		return fallback + " and reload"
	case p.Reason == router.ReasonInvalidHeaders && p.Field == router.PresetHeadersField:
		return "leave the column out by adding columns: {headers: none} to " + rule + ", and reload"
	case strings.HasPrefix(p.Field, "when"):
		return "add a rule before " + rule + " that selects this row by another column, and reload"
	case template && p.Reason == router.ReasonInvalidTopic:
		return "make the name valid with the filter |topic or |replace in " + field + " and reload"
	}
	return "add a rule before " + rule + ` whose "when" condition selects this row, give that rule another ` + p.Field +
		", and reload"
}

// tableRemedy returns the way to publish a row that only its table has whole.
func tableRemedy(table string, row *binlog.Row) problem.Step {
	rows, ok := rowid.Of(table, row.Table.Columns, row.Cells)
	if !ok {
		return problem.Do("the binlog does not contain this row's primary key, so to publish the row, " +
			"skip it and insert it again")
	}
	return problem.Run(problem.Publish, "to publish this row from its table, skip it and then run", rows.RepairCommand())
}

// topicRemedy returns the remedy for a record that the sink rejected.
func topicRemedy(p *poison.Poison) string {
	switch router.Reason(p.Reason) {
	case "too_large":
		return "raise max.message.bytes of topic " + p.Topic + " and reload; if the row exceeds a different limit, " +
			"raise that limit and restart"
	case router.ReasonNullKey:
		return "give the rule's key a fallback such as |or:id and reload"
	case router.ReasonInvalidTimestamp:
		return "let topic " + p.Topic + " accept this timestamp by raising its message.timestamp.before.max.ms or " +
			"message.timestamp.after.max.ms (message.timestamp.difference.max.ms before Kafka 3.6), and reload; " +
			"or, to give old records the current time, remove the rule's timestamp column and " +
			"kafka.timestamp: commit, and restart"
	case router.ReasonInvalidPartition:
		return "add partitions to topic " + p.Topic + ", or remove the rule's partition, and reload"
	}
	return "change the settings of topic " + p.Topic + " so that it accepts the record, or give the rule another topic, " +
		"and reload"
}

// remedyFor returns the remedy of h, with the relay's flags in its commands. If the rows cannot be read from the
// binlog, it adds the step that publishes them from their tables.
func (o *Options) remedyFor(h *HaltError) problem.Steps {
	const (
		repair     = ", to publish the missing rows that are still in the outbox tables, run"
		fromTables = " --from table --repair"
	)
	steps := slices.Clip(h.cause().Steps)
	source, ok := errors.AsType[*binlog.SourceError](h.Source)
	switch {
	case !ok, o.Target.onlyPrints(), steps.Has(problem.Find):
	case h.unread() != nil && h.command != "" && !slices.Contains(fixableReasons, source.Reason):
		steps = append(steps, problem.Run(problem.Publish, "after a skip"+repair, h.unread().VerifyCommand()+fromTables))
	case h.command == "" && !h.atStart && slices.Contains(unloggedReasons, source.Reason):
		steps = append(steps, problem.Run(problem.Publish, "once the relay is ready"+repair,
			"outbox-relay verify --loss unlogged"+fromTables))
	}
	return steps.Completed(o.withFlags)
}

var (
	// fixableReasons have a remedy that publishes the rows, which is better than any repair.
	fixableReasons = []binlog.Reason{
		binlog.ReasonColumnsUnknown, binlog.ReasonTableNames, binlog.ReasonSpoolFull, binlog.ReasonPurged,
	}
	// unloggedReasons keep rows out of the binlog for as long as they last.
	unloggedReasons = []binlog.Reason{binlog.ReasonBinlogOff, binlog.ReasonFiltered}
)

// missingTopic returns the topic that a dead letter of the row would wait for, or "". It may block for the network.
func (o *Options) missingTopic(ctx context.Context, p *poison.Poison) string {
	if p == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	return o.Target.DeadLetterTopics.MissingTopic(ctx, p.Rule())
}

// checkDeadLetter returns an error if the dead-letter topic cannot take the row, which would stall the relay. If the
// relay could write the dead letter but not read it, warning has a text to append to the result of the skip. It may
// block for the network.
func (o *Options) checkDeadLetter(ctx context.Context, p *poison.Poison) (warning string, _ error) {
	asking, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	grants, unwritable := o.Target.DeadLetterTopics.MissingACLs(asking, p.Rule())
	if unwritable {
		return "", problem.Wrap(errors.New("nothing was skipped: the relay may not write to poison.topic"), grants...)
	}

	if len(grants) > 0 {
		warning = "; the relay is missing ACLs for dead letters, and cannot list or redrive them; " + grants.Line()
	}
	if topic := o.missingTopic(ctx, p); topic != "" {
		return "", fmt.Errorf("nothing was skipped: the dead-letter topic %s (poison.topic) does not exist; "+
			"create it, and run this command again%s", topic, warning)
	}
	return warning, nil
}
