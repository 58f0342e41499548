package check

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file routes rows with the earlier and the edited rules, and describes how the two records differ. Both records
// come from the same row, position and commit time, so every difference is caused by the edit.

const editCheck = "edited rules of"

var (
	stepDryRun = problem.Run(problem.Find, "to see the records of new rows, run", "outbox-relay run --dry-run")
	stepKey    = problem.Do("new events could overtake the earlier events of their key, so follow " +
		"docs/build/rules.md#changing-a-key")
	stepTopic     = problem.Do("let consumers finish the old topic first; see docs/build/rules.md#changing-a-topic")
	stepConsumers = problem.Do("before you apply the change, make sure that your consumers expect this")
	stepRule      = problem.Do("correct the rule, unless such rows should no longer be published")

	stepUpgrade = problem.Do("keep the earlier records with the upgrade step in CHANGELOG.md, or correct the application")
	stepHeaders = problem.Do("to keep the column unpublished, add columns: {headers: none} to the rule")
	stepCodec   = problem.Do("to keep compressing, set kafka.compression: lz4; or raise the topic's max.message.bytes")

	stepRepeatedHeader = problem.Do("choose another name, because a consumer may read either of the two headers")
)

var (
	errNoRowsToCompare = errors.New("there are no rows to compare")
	errOnlyMarkedRows  = errors.New("the rules read a column that the relay has since updated in all recent rows")
)

// editEffect is one way in which an edit can change a row's record.
type editEffect struct {
	state checks.State
	text  string       // continues "the edit" or "the upgrade", and has a %s for the affected rows
	step  problem.Step // also keeps a terminal from folding away an item whose state is ok
}

var (
	haltsRelay      = &editEffect{checks.Failed, "would halt the relay at %s", stepUpgrade}
	haltsAtHeaders  = &editEffect{checks.Failed, "would halt the relay at %s", stepHeaders}
	haltsAtSize     = &editEffect{checks.Failed, "would halt the relay at %s", stepCodec}
	makesTooLarge   = &editEffect{checks.Warning, "turns %s into poison rows", stepCodec}
	makesPoison     = &editEffect{checks.Warning, "turns %s into poison rows", stepRule}
	ignoresRow      = &editEffect{checks.Warning, "makes the relay ignore %s", stepRule}
	changesTopic    = &editEffect{checks.Warning, "changes the topic of %s", stepTopic}
	changesKey      = &editEffect{checks.Warning, "changes the key of %s", stepConsumers}
	movesPartition  = &editEffect{checks.Warning, "moves %s to another partition", stepKey}
	mayMove         = &editEffect{checks.Warning, "may move %s to another partition", stepKey}
	removesHeaders  = &editEffect{checks.Warning, "removes headers from %s", stepConsumers}
	repeatsHeader   = &editEffect{checks.Warning, "repeats the name of a header in %s", stepRepeatedHeader}
	changesEventID  = &editEffect{checks.Warning, "changes the id of the CloudEvent of %s", stepConsumers}
	changesValue    = &editEffect{checks.Warning, "changes the value of %s", stepConsumers}
	publishesRow    = &editEffect{checks.OK, "makes the relay publish %s", stepConsumers}
	addsHeaders     = &editEffect{checks.OK, "adds headers to %s", stepConsumers}
	changesHeader   = &editEffect{checks.OK, "changes a header of %s", stepConsumers}
	reordersHeaders = &editEffect{checks.OK, "changes the order of the headers of %s", stepConsumers}
	changesTime     = &editEffect{checks.OK, "changes the timestamp of %s", stepConsumers}

	// editEffects has the order of the report.
	editEffects = []*editEffect{
		haltsRelay, haltsAtHeaders, haltsAtSize, makesTooLarge,
		makesPoison, ignoresRow, changesTopic, changesKey, movesPartition, mayMove, removesHeaders, repeatsHeader,
		changesEventID, changesValue, publishesRow, addsHeaders, changesHeader, reordersHeaders, changesTime,
	}
)

// editComparison collects the effects of one edit on the rows that are passed to add.
type editComparison struct {
	before, after *outboxread.Reader
	place         func(rec *router.Record, partitions int32) int32
	partitions    func(topic string) int32 // returns 0 if the number is unknown
	now           time.Time                // stands in for the commit time, which a table does not record
	namesTables   bool                     // the rows come from several tables, so an example must name its table

	// upgrade is set if a new release changes the records. halts reports whether a rule halts at a poison row, and
	// needsCodec whether a record is too large without the earlier release's compression. needsCodec may be nil.
	upgrade    bool
	halts      func(rule int) bool
	needsCodec func(*router.Record) bool

	untried  []inspect.RuleEdit     // the edited rules that no compared row has matched
	rows     int                    // the number of rows that were compared
	marked   int                    // the number of rows that were left out because marking has changed them
	row      string                 // the name of the current row, such as "row 7"
	counts   map[*editEffect]int    // the number of affected rows
	examples map[*editEffect]string // describes the first affected row
}

// add compares the two records of a row. It fails if either set of rules does not fit the table, or if a schema is
// unavailable.
func (c *editComparison) add(ctx context.Context, row *outboxread.Row) error {
	// The relay routed this row before marking it. A condition such as status: PENDING no longer matches the row, although
	// it would match every new row.
	if row.State != outboxread.Unmarked && (c.before.ReadsMutable(row) || c.after.ReadsMutable(row)) {
		c.marked++
		return nil
	}

	old, oldPoison, err := c.record(ctx, c.before, row)
	if err != nil {
		return fmt.Errorf("with the rules in the checkpoint: %w", err)
	}
	edited, poison, err := c.record(ctx, c.after, row)
	if err != nil {
		return err
	}

	c.rows++
	c.untried = slices.DeleteFunc(c.untried, c.appliesTo(row))
	c.row = "row " + quote.Shell(clipped(row.ID))
	if c.namesTables {
		c.row += " of " + router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()
	}

	wasIgnored, isIgnored := old == nil && oldPoison == nil, edited == nil && poison == nil
	switch {
	case poison != nil && oldPoison == nil && c.upgrade && c.halts(poison.Rule):
		effect := haltsRelay
		if poison.Reason == router.ReasonInvalidHeaders {
			effect = haltsAtHeaders
		}
		c.note(effect, "for %s, %s", describePoison(poison))
	case poison != nil && oldPoison == nil:
		c.note(makesPoison, "for %s, %s", poison.Detail)
	case isIgnored && !wasIgnored:
		c.note(ignoresRow, "%s would not be published")
	case edited != nil && old == nil:
		c.note(publishesRow, "%s has no record now, and would go to topic %s", edited.Topic)
	case edited != nil:
		c.compareDestinations(old, edited)
		c.compareHeaders(old.Headers, edited.Headers)
		c.compareContents(old, edited)
		c.compareSize(edited)
	}
	return nil
}

// appliesTo returns a function that reports whether a row matches an edited rule in its earlier or its present form.
func (c *editComparison) appliesTo(row *outboxread.Row) func(inspect.RuleEdit) bool {
	matches := func(rules *outboxread.Reader, index int) bool {
		var rec router.Record
		outcome, _ := rules.Route(row, c.now.UnixMicro(), &rec)
		return (outcome == router.Routed || outcome == router.Rejected) && int(rec.Rule) == index
	}
	return func(e inspect.RuleEdit) bool { return matches(c.before, e.Before) || matches(c.after, e.After) }
}

// describePoison says why a row is poison, with the column and the cause if there are any.
func describePoison(p *router.Poison) string {
	text := p.Detail
	if p.Column != "" {
		text = "column " + p.Column + ": " + text
	}
	if p.Err != nil {
		text += ": " + p.Err.Error()
	}
	return text
}

// compareSize notes a record that Kafka accepted only because the earlier release compressed it.
func (c *editComparison) compareSize(rec *router.Record) {
	if c.needsCodec == nil || !c.needsCodec(rec) {
		return
	}
	effect := makesTooLarge
	if c.halts(int(rec.Rule)) {
		effect = haltsAtSize
	}
	c.note(effect, "%s fits into topic %s only if it is compressed", rec.Topic)
}

// record returns a row's record as it would be published, or the reason why the row is poison. Both are nil if the
// rules ignore the row.
func (c *editComparison) record(
	ctx context.Context, rules *outboxread.Reader, row *outboxread.Row,
) (*router.Record, *router.Poison, error) {
	rec := new(router.Record)
	outcome, err := rules.Route(row, c.now.UnixMicro(), rec)
	if outcome == router.Routed {
		err = rules.Encode(ctx, rec)
	}

	if poison, ok := errors.AsType[*router.Poison](err); ok {
		return nil, poison, nil
	}
	if err != nil || outcome == router.Ignored {
		return nil, nil, err
	}
	return rec, nil, nil
}

// compareDestinations compares the topics, the keys and the partitions.
func (c *editComparison) compareDestinations(old, edited *router.Record) {
	if !sameBytes(old.Key, edited.Key) {
		c.note(changesKey, "for %s, %s would become %s", shownBytes(old.Key), shownBytes(edited.Key))
	}
	if old.Topic != edited.Topic { // the partitions of different topics have nothing in common
		c.note(changesTopic, "for %s, %s would become %s", old.Topic, edited.Topic)
		return
	}
	if old.Partition == edited.Partition && sameBytes(old.OrderingKey(), edited.OrderingKey()) {
		return
	}

	// A record has no certain partition if it has no key, or if the number of partitions is unknown.
	n := c.partitions(old.Topic)
	switch from, to := c.place(old, n), c.place(edited, n); {
	case n == 1 && max(from, to) <= 0: // even a record without a key can only go to partition 0
	case from == router.AnyPartition || to == router.AnyPartition:
		c.note(mayMove, "%s is placed by %s, and would be placed by %s", shownPlacement(old), shownPlacement(edited))
	case from != to:
		c.note(movesPartition, "%s would move from partition %d to partition %d", from, to)
	}
}

// compareHeaders compares two lists of headers, in which a name may occur more than once.
func (c *editComparison) compareHeaders(old, edited []router.Header) {
	// Pair each old header with the first unpaired header of the same name. The unpaired headers that remain are new.
	added := slices.Clone(edited)
	var removed []router.Header
	changed, reordered := false, false
	for _, h := range old {
		i := slices.IndexFunc(added, func(other router.Header) bool { return other.Key == h.Key })
		if i < 0 {
			removed = append(removed, h)
			continue
		}
		if differs := !sameBytes(h.Value, added[i].Value); differs && h.Key == "ce_id" { // consumers deduplicate by it
			c.note(changesEventID, "for %s, %s would become %s", shownBytes(h.Value), shownBytes(added[i].Value))
		} else if differs && !changed {
			changed = true
			c.note(changesHeader, "for %s, %s would change from %s to %s",
				shownBytes([]byte(h.Key)), shownBytes(h.Value), shownBytes(added[i].Value))
		}
		reordered = reordered || i > 0
		added = slices.Delete(added, i, i+1)
	}

	if len(removed) > 0 {
		c.note(removesHeaders, "%s would lose %s", shownNames(removed))
	}
	repeated := slices.IndexFunc(added, func(h router.Header) bool {
		return slices.ContainsFunc(old, func(other router.Header) bool { return other.Key == h.Key })
	})
	if repeated >= 0 {
		c.note(repeatsHeader, "%s would get another %s", shownNames(added[repeated:repeated+1]))
	}
	if len(added) > 0 {
		c.note(addsHeaders, "%s would get %s", shownNames(added))
	} else if reordered { // a new header shifts the others, which is not worth a line of its own
		c.note(reordersHeaders, "%s would have %s", shownNames(edited))
	}
}

// compareContents compares the values and the timestamps. A value may be confidential, so only its size is shown.
func (c *editComparison) compareContents(old, edited *router.Record) {
	if !sameBytes(old.Value, edited.Value) {
		c.note(changesValue, "for %s, %s would become %s", shownSize(old.Value), shownSize(edited.Value))
	}
	if old.TimestampMillis != edited.TimestampMillis {
		c.note(changesTime, "for %s, %s would become %s", c.shownTime(old), c.shownTime(edited))
	}
}

// note counts the current row for an effect. The first verb of the example's format stands for the row's name.
func (c *editComparison) note(effect *editEffect, example string, args ...any) {
	if c.counts == nil {
		c.counts, c.examples = map[*editEffect]int{}, map[*editEffect]string{}
	}
	if c.counts[effect]++; c.counts[effect] == 1 {
		c.examples[effect] = fmt.Sprintf(example, slices.Concat([]any{c.row}, args)...)
	}
}

// results returns one result for each effect of the edit. err is the reason why some rows were not compared, or nil.
func (c *editComparison) results(table string, err error) (results []checks.Result) {
	change := "edit"
	if c.upgrade {
		change = "upgrade"
	}

	for _, effect := range editEffects {
		if n := c.counts[effect]; n > 0 {
			rows := fmt.Sprintf("%d of %s", n, quote.Count(c.rows, "recent row"))
			what := "the " + change + " " + fmt.Sprintf(effect.text, rows) + "; " + c.examples[effect]
			results = append(results, checks.New(effect.state, editCheck, table, what, effect.step))
		}
	}

	switch {
	case err != nil:
		results = append(results, notCompared(table, change, err))
	case c.rows == 0 && c.marked > 0:
		results = append(results, notCompared(table, change, errOnlyMarkedRows))
	case c.rows == 0:
		results = append(results, notCompared(table, change, errNoRowsToCompare))
	case len(c.untried) > 0:
		rules := quote.Join(c.untried, " or ", shownRule)
		results = append(results, notCompared(table, change, errors.New("no row was found that matches "+rules)))
	case len(results) == 0 && !c.upgrade:
		what := "the edit changes no record of " + quote.Count(c.rows, "recent row")
		results = append(results, checks.New(checks.OK, editCheck, table, what, stepDryRun))
	}
	return results
}

// sameBytes is like bytes.Equal, but distinguishes null from empty, as Kafka does.
func sameBytes(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

// clipped returns the start of a text from a row, so that an example stays short.
func clipped(text []byte) string {
	const maxBytes = 100
	if len(text) > maxBytes {
		return string(text[:maxBytes]) + "..."
	}
	return string(text)
}

// shownBytes returns a key or a part of a header in quotes, with escapes for anything that is not printable.
func shownBytes(b []byte) string {
	if b == nil {
		return "null"
	}
	return strconv.Quote(clipped(b))
}

// shownRule counts the rules from 1, and does not print a key path, because an entry of sources may have its own rules.
func shownRule(e inspect.RuleEdit) string {
	if e.After < 0 {
		return fmt.Sprintf("the former rule %d", e.Before+1)
	}
	return fmt.Sprintf("rule %d", e.After+1)
}

func shownNames(headers []router.Header) string {
	return quote.Join(headers, ", ", func(h router.Header) string { return shownBytes([]byte(h.Key)) })
}

func shownPlacement(rec *router.Record) string {
	if rec.Partition != router.AnyPartition {
		return fmt.Sprintf("the partition number %d", rec.Partition)
	}
	return "the key " + shownBytes(rec.OrderingKey())
}

func shownSize(value []byte) string {
	if value == nil {
		return "a null value"
	}
	return "a value of " + quote.Count(len(value), "byte")
}

func (c *editComparison) shownTime(rec *router.Record) string {
	if rec.TimestampMillis == c.now.UnixMilli() {
		return "the commit time"
	}
	return time.UnixMilli(rec.TimestampMillis).UTC().Format(time.RFC3339Nano)
}
