package check

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// An edited rule can pass every other check and still harm consumers. For example, a new key moves most aggregates to
// another partition, where their new events can overtake their old ones. If the rules differ from those in the
// checkpoint, this file therefore reads recent rows, so that ruleedits_compare.go can route them with both sets of
// rules. No edit fails, because an edit is usually intended, and a failure would make the relay refuse the reload. An
// upgrade can change the records too. Nobody intends a halt then, so a row that would halt the new release fails.

const (
	comparedRows    = 100              // for one group of tables
	minComparedRows = 10               // for one table of a large group, in which only some of the tables are read
	comparedBinlog  = time.Hour        // how far back the binlog is read for a rule that matches no row of its tables
	binlogPatience  = 10 * time.Second // for one group
	compareTimeout  = 20 * time.Second // for all groups together, because a reload waits for the checks
)

// checkRuleEdits describes what the rules of cfg would change in the records of recent rows. stored may be nil. Unless
// kafkaResponds is set, the numbers of partitions are treated as unknown.
func checkRuleEdits(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, stored *checkpoint.Checkpoint, kafkaResponds bool,
) (items []preflight.Item) {
	if stored == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()

	notMoved := gaps.Outside(stored.Tables, inspect.Gaps{Config: cfg, Flags: f}.Elsewhere())
	items = areaRules.items(slices.Concat(
		removedTables(ctx, cfg, notMoved), shorterRetentions(cfg, rulehistory.Decode(stored.RuleHistory))))

	edits, err := inspect.FindRuleEdits(ctx, cfg, stored)
	if err != nil {
		return append(items, areaRules.item(notCompared("", "edit", err)))
	}

	// The checks of Kafka report the errors of these lookups.
	partitions := func(string) int32 { return 0 }
	var needsCodec func(*router.Record) bool
	if kafkaResponds && len(edits.Groups) > 0 {
		if cluster, err := kafkaread.Connect(ctx, cfg.Kafka.Brokers, setup.KafkaConn(cfg)); err == nil {
			defer cluster.Close()
			partitions = cachedPartitions(ctx, cluster)
			if edits.Upgrade && !production.ReadWritten(cfg).Has("kafka.compression") {
				needsCodec = fitsOnlyWithLZ4(ctx, cfg, cluster)
			}
		}
	}

	for _, group := range edits.Groups {
		c := editComparison{
			before: edits.Before, after: edits.After, place: setup.KafkaOptions(cfg).PartitionOf, partitions: partitions,
			now: time.Now(), namesTables: len(group.Tables) > 1, upgrade: edits.Upgrade, needsCodec: needsCodec,
			untried: slices.Clone(group.Edits),
			halts:   func(rule int) bool { return setup.PoisonOfRule(cfg, rule).Policy == config.PolicyHalt },
		}
		err := compareRecentRows(ctx, &c, group.Tables)
		if err == nil && len(c.untried) > 0 && c.after.Binlog != nil {
			err = compareBinlogRows(ctx, &c, group.Tables)
		}
		items = append(items, areaRules.items(c.results(group.Name, err))...)
	}
	return items
}

// compareRecentRows passes the last rows of the tables to c. A table that cannot be read does not stop the others, and
// the first error is returned.
func compareRecentRows(ctx context.Context, c *editComparison, tables []outboxread.Table) (firstErr error) {
	scan := outboxread.Scan{Last: max(comparedRows/len(tables), minComparedRows), ConnCache: new(outboxread.ConnCache)}
	defer scan.ConnCache.Close()

	for _, t := range tables {
		if c.rows >= comparedRows {
			break
		}
		t.OrderBy = "" // the column may have no index, so read in the order of the primary key
		_, err := c.after.ReadTable(ctx, &t, outboxread.Selection{}, scan, func(row *outboxread.Row) error {
			return c.add(ctx, row)
		})
		if firstErr == nil {
			firstErr = err
		}
	}
	return firstErr
}

// compareBinlogRows passes to c the rows from the binlog that match a rule which no row of the tables has matched. The
// tables may keep no rows at all, or the rule may be for a rare event. Rows that were already compared match no such
// rule, so none is counted twice.
func compareBinlogRows(ctx context.Context, c *editComparison, tables []outboxread.Table) error {
	ctx, cancel := context.WithTimeout(ctx, binlogPatience)
	defer cancel()

	wanted, enough := slices.Clone(c.untried), c.rows+comparedRows
	errEnough := errors.New("enough rows")
	visit := func(row *outboxread.Row) error {
		name := c.after.TableOf(row)
		if !slices.ContainsFunc(tables, func(t outboxread.Table) bool { return t.Name == name }) {
			return nil
		}
		if c.rows >= enough { // a busy rule must not end the search for the rows of a rare one
			wanted = c.untried
		}
		if len(wanted) == 0 {
			return errEnough
		}
		if !slices.ContainsFunc(wanted, c.appliesTo(row)) {
			return nil
		}
		return c.add(ctx, row)
	}

	err := c.after.ReadBinlog(ctx, outboxread.Selection{Since: c.now.Add(-comparedBinlog)}, visit)
	if errors.Is(err, outboxread.ErrPurged) { // the binlog is shorter than that
		err = c.after.ReadBinlog(ctx, outboxread.Selection{}, visit)
	}
	if errors.Is(err, errEnough) || ctx.Err() != nil { // the results list the rules that remain untried
		return nil
	}
	return err
}

// cachedPartitions returns a function that counts a topic's partitions. The count is 0 if the topic does not exist or
// cannot be described.
func cachedPartitions(ctx context.Context, cluster *kafkaread.Cluster) func(topic string) int32 {
	counts := map[string]int32{}
	return func(topic string) int32 {
		if _, known := counts[topic]; !known {
			counts[topic], _ = cluster.Partitions(ctx, topic)
		}
		return counts[topic]
	}
}

// fitsOnlyWithLZ4 returns a function that reports whether a record needs the codec that was the default up to release
// 0.11.0. A topic whose limit cannot be read takes any record.
func fitsOnlyWithLZ4(ctx context.Context, cfg *config.Config, cluster *kafkaread.Cluster) func(*router.Record) bool {
	var meter recordsize.Meter
	limits := map[string]int{}
	return func(rec *router.Record) bool {
		if _, known := limits[rec.Topic]; !known {
			topic, _ := cluster.Describe(ctx, rec.Topic)
			limits[rec.Topic] = topic.MaxMessage
		}
		exceeds := func(codec string) bool {
			return meter.Exceeds(rec, recordsize.LimitOf(limits[rec.Topic], int(cfg.Kafka.MaxRequestSize), codec))
		}
		return exceeds(cfg.Kafka.Compression) && !exceeds("lz4")
	}
}

// notCompared returns the result for edited rules whose effect is unknown.
func notCompared(table, change string, cause error) checks.Result {
	what := "cannot show what the " + change + " changes: " + cause.Error()
	return checks.New(checks.Unknown, editCheck, table, what, stepDryRun)
}
