package verify

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// The rules can change, so the record that a row has in Kafka need not be the one that today's rules would build. For
// example, a rule's topic changed from "orders" to "orders.v2" on Tuesday. Looking for Monday's row only in "orders.v2"
// would report it as missing. So the recordBuilder builds an expected record for each version of the rules that may
// have published the row, using the rule history from the checkpoint.
//
// The primary expected record is the one that a repair would publish, normally today's. The others are its
// alternatives. After Kafka has been read, chooseExpectedRecords picks the expected record that the row is compared by.

// RuleSet builds records under the rules of one rule period.
type RuleSet struct {
	// Whole builds complete records. The other two are fallbacks for when a column or a schema no longer exists. Values
	// omits the timestamp and the headers that contain no id. Routing also omits the value and its schema. Any of the
	// three may be nil.
	Whole, Values, Routing *outboxread.Reader

	// These fields have the same meanings as in Verifier.
	IDHeaders, DeadLetterTopics []string
	SkipsPoison                 func(rule int) bool
}

// configuredPeriod is an extra bit in a PeriodSet. It stands for the rules in the configuration file, which the relay
// may not have run yet.
const configuredPeriod rulehistory.PeriodSet = 1 << 63

// rulesVersion is one version of a table's rules, with the set of periods in which it applied. RuleSet is empty in
// today's version, whose records b.Rows builds.
type rulesVersion struct {
	RuleSet

	rules   rulehistory.Rules
	periods rulehistory.PeriodSet
}

// tableRuleHistory is the rule history of one table.
type tableRuleHistory struct {
	*rulehistory.TableHistory

	versions []*rulesVersion // today's rules first, and then the earlier versions from newest to oldest
}

// ruleHistoryState is the rule history of one comparison, with the values that are derived from it.
type ruleHistoryState struct {
	history         *rulehistory.History // nil if today's rules apply to all rows
	ruleSets        []*RuleSet           // by period; nil for a period that has today's rules
	byTable         map[router.TableName]*tableRuleHistory
	hasAlternatives bool // some row has more than one expected record

	hasRowBeforeSnapshot bool // some row's coverage is rulehistory.BeforeSnapshot

	// Consecutive rows usually share their table and their transaction, so the last of each is cached.
	lastLayout      *event.Table
	lastTable       *tableRuleHistory
	lastPosition    string
	lastTransaction gtid.GTID
}

// recordBuilder builds the expected records of rows, under today's rules and under earlier rules. Today's rules are
// those of the configuration file.
type recordBuilder struct {
	*runParams
	caveats *caveats
	topics  *topicSet

	hasher          recordHasher
	meter           recordsize.Meter
	describedTopics map[string]*topic // the cache of topicOf
	ruleHistory     ruleHistoryState
	normalizesJSON  bool // values are also hashed as normalized JSON; see compareNormalizing
}

// useHistory compiles the earlier rules in h. It must be called before the first row. h may be nil.
func (b *recordBuilder) useHistory(h *rulehistory.History) {
	if h == nil {
		return
	}

	// The id headers and dead-letter topics of earlier rules are added below, so the caller's Verifier is copied.
	b.Verifier = new(*b.Verifier)
	b.Rows.Renames = h.Renames
	b.ruleHistory = ruleHistoryState{
		history: h, ruleSets: make([]*RuleSet, len(h.Periods)),
		byTable: map[router.TableName]*tableRuleHistory{},
	}

	for i, p := range h.Periods {
		if p.Rules.Equal(b.Rules) {
			continue
		}

		set := b.Compile(p.Rules)
		for _, rows := range []*outboxread.Reader{set.Whole, set.Values, set.Routing} {
			if rows != nil {
				rows.Renames = h.Renames
			}
		}

		b.ruleHistory.ruleSets[i] = set
		b.IDHeaders = union(b.IDHeaders, set.IDHeaders)
		b.DeadLetterTopics = union(b.DeadLetterTopics, set.DeadLetterTopics)
	}
	b.hasher.idHeaders = b.IDHeaders
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// warnIfRulesChanged takes the rule history from a second read of the checkpoint. If the relay's rules have changed
// since useHistory, rows may have records that were not expected, so absent rows cannot be called missing. Setting
// whyProgressUnknown makes them unknown instead.
func (b *recordBuilder) warnIfRulesChanged(now *rulehistory.History) {
	present := func(h *rulehistory.History) rulehistory.Rules { return h.Periods[len(h.Periods)-1].Rules }
	if then := b.ruleHistory.history; then != nil && now != nil && !present(then).Equal(present(now)) {
		b.caveats.whyProgressUnknown = "the relay's rules have changed during this check; run the command again"
	}
}

// tableHistoryOf returns the rule history of a row's table. The builder must have a rule history.
func (b *recordBuilder) tableHistoryOf(row *outboxread.Row) *tableRuleHistory {
	p := &b.ruleHistory
	if row.Table != p.lastLayout {
		name := router.TableName(b.Rows.TableOf(row))
		if p.byTable[name] == nil {
			p.byTable[name] = &tableRuleHistory{TableHistory: p.history.Table(name), versions: b.versionsOf(name)}
		}
		p.lastLayout, p.lastTable = row.Table, p.byTable[name]
	}
	return p.lastTable
}

// versionsOf returns the distinct versions of a table's rules, starting with today's. Periods with equal rules share
// one version, so a period whose element of ruleSets is nil always joins today's version. A period in which the table
// had no rules adds no version.
func (b *recordBuilder) versionsOf(table router.TableName) []*rulesVersion {
	versions := []*rulesVersion{{rules: b.Rules.Of(table), periods: configuredPeriod}}
	for i, p := range slices.Backward(b.ruleHistory.history.Periods) {
		rules := p.Rules.Of(table)
		if at := slices.IndexFunc(versions, func(v *rulesVersion) bool { return v.rules.Equal(rules) }); at >= 0 {
			versions[at].periods |= 1 << i
		} else if len(rules) > 0 {
			versions = append(versions, &rulesVersion{RuleSet: *b.ruleHistory.ruleSets[i], rules: rules, periods: 1 << i})
		}
	}
	return versions
}

// toHistoryRow returns the properties of a row from which the rule history determines the row's periods.
func (p *ruleHistoryState) toHistoryRow(row *outboxread.Row) rulehistory.Row {
	if row.FromBinlog && p.lastPosition != string(row.Position) {
		p.lastPosition = string(row.Position)
		// If the position is no GTID, the result is the zero GTID, which no GTID set contains.
		p.lastTransaction, _ = gtid.Parse(p.lastPosition)
	}

	return rulehistory.Row{
		FromBinlog: row.FromBinlog, Transaction: p.lastTransaction, Number: row.Number,
		WrittenMillis: row.Micros / 1000, Values: row,
		LooksSent: row.LooksSent,
	}
}

// buildExpected fills d with all expected records of a row.
func (b *recordBuilder) buildExpected(ctx context.Context, row *outboxread.Row, d *expectedSet) error {
	if err := b.buildForPeriods(ctx, row, d); err != nil {
		return err
	}
	err := b.addPlainRecords(ctx, row, d)
	b.addExistingPublishersRecord(d)
	return err
}

// buildForPeriods fills d with a row's record under each version of the rules, and with the flags that the rule history
// implies. The primary expected record comes from the newest rules that apply, and the others go into d.alternatives.
//  1. Build the record under today's rules. Without a rule history, or for a row that waits to be polled, that is all.
//  2. Find the row's periods in the history.
//  3. Add the records under the earlier rules of those periods.
//  4. Set the flags that can explain why Kafka has no record of the row.
//
// For Monday's row in the example above, step 1 builds the record for "orders.v2", which stays the primary one. Step 2
// finds Monday's period, and step 3 adds the record for "orders" as an alternative.
func (b *recordBuilder) buildForPeriods(ctx context.Context, row *outboxread.Row, d *expectedSet) error {
	d.alternatives = d.alternatives[:0]
	err := b.buildWithRules(ctx, b.Rows, b.SkipsPoison, row, &d.expectedRecord)
	if b.ruleHistory.history != nil && errors.Is(err, router.ErrNotWatched) { // only earlier rules cover the row's table
		d.setWithoutRecord(row, matchesNoRule)
		err = nil
	}

	// A row that is still waiting to be polled can only be published under today's rules.
	isPending := b.isPolling() && !row.FromBinlog && row.State == outboxread.Unmarked
	if b.ruleHistory.history == nil {
		return err
	}
	// The exception is a row that they ignore, and that was already waiting under earlier rules.
	var waited rulehistory.PeriodSet
	if err == nil && (!isPending || d.routing.has(matchesNoRule)) {
		waited = b.waitingPeriod(row)
	}
	if isPending && waited == 0 {
		return err
	}

	// The relay may have read the row in the ExpectedPeriods. If there are none, today's rules are assumed.
	table, at := b.tableHistoryOf(row), b.ruleHistory.toHistoryRow(row)
	location := table.Locate(&at)
	if location.ExpectedPeriods == 0 {
		location.ExpectedPeriods = configuredPeriod
	}
	location.ExpectedPeriods |= waited

	// The audit ignores an INSERT from before the relay began to publish its table. The rows that the audit reads from a
	// table are always new, whatever their time column says.
	unwatched := location.Coverage == rulehistory.BeforeStart || location.Coverage == rulehistory.BeforeSnapshot
	if b.audit != nil && unwatched {
		if row.FromBinlog {
			d.setWithoutRecord(row, matchesNoRule)
			return nil
		}
		location.Coverage = rulehistory.Recorded
	}

	// If the row does not have the columns that today's rules need, earlier rules may still fit it. d.periods then stays
	// 0, which tells addEarlierRecords that there is no primary record yet.
	switch {
	case err == nil:
		d.periods = table.versions[0].periods
		d.skipPolicyPeriods &= d.periods
	case isColumnMismatch(err):
		d.setWithoutRecord(row, isPoison)
	default:
		return err
	}

	built := b.addEarlierRecords(ctx, table, location.PossiblePeriods|location.ExpectedPeriods, row, d)
	// An operator may have discarded the row with a permit, with a skip of the row, or with a skip of its topic. A permit
	// also lets the relay publish the corrected row, so it explains a missing record only while the row is still poison.
	// wasSkippedByPermit is therefore set in addition to wasSkippedByOperator if only a permit covers the row.
	permitted := b.wasCoveredByPermit(ctx, table, &at, d, location.ExpectedPeriods)
	skippedExplicitly := table.Skipped(&at, row.Position, &d.rec) || b.wasSkippedWithTopic(ctx, table, &at, d)
	skipped := permitted || skippedExplicitly

	// built has the periods for which d has a record. If none of them is a period in which the relay may have read the
	// row, the published record is unknown, so the row is flagged as cannotBeRebuilt. If today's rules do not fit the row
	// either, their error (err) is returned instead. A row that is skipped, or that the history does not cover, is exempt,
	// because that fact already explains a missing record.
	if built&location.ExpectedPeriods == 0 && location.Coverage == rulehistory.Recorded && !skipped {
		if err != nil {
			return err
		}
		d.history |= cannotBeRebuilt
	}

	d.state &^= factIf(awaitsPolling, waited != 0)
	b.ruleHistory.hasRowBeforeSnapshot = b.ruleHistory.hasRowBeforeSnapshot ||
		location.Coverage == rulehistory.BeforeSnapshot
	d.expectedPeriods, d.historyCoverage = location.ExpectedPeriods, location.Coverage
	d.history |= factIf(coverageIsCertain, location.CoverageIsCertain) |
		factIf(wasSkippedByOperator, skipped) | factIf(mayPredateRelay, location.MayPredateStart)
	d.history |= factIf(wasSkippedByPermit, permitted && !skippedExplicitly)
	return nil
}

// isColumnMismatch reports whether err means that a column which the rules need is absent or has an unsuitable type.
func isColumnMismatch(err error) bool {
	return errors.As(err, new(*router.ColumnError)) || errors.As(err, new(*router.KindError))
}

// setWithoutRecord resets f to describe a row for which the rules yield no record. why is matchesNoRule or isPoison.
func (f *expectedRecord) setWithoutRecord(row *outboxread.Row, why routingFacts) {
	*f = expectedRecord{
		routing: why, detail: ErrColumnMismatch.Error(), kafkaMillis: row.Micros / 1000,
	}
	f.setRow(row)
}

// addEarlierRecords adds to d the expected records under the earlier rules that applied in any of the given periods. It
// returns the periods for which d then has an expected record.
func (b *recordBuilder) addEarlierRecords(
	ctx context.Context, table *tableRuleHistory, periods rulehistory.PeriodSet, row *outboxread.Row, d *expectedSet,
) rulehistory.PeriodSet {
	built := d.periods
	for _, v := range table.versions[1:] {
		n := len(d.alternatives)
		d.alternatives = slices.Grow(d.alternatives, 1)
		// Build into the slot after the last alternative, which still has the buffers of an earlier row. The slot becomes
		// part of d.alternatives only if the record is kept.
		f := &d.alternatives[:n+1][n]
		if v.periods&periods == 0 || !b.buildEarlier(ctx, v, row, f) {
			continue
		}

		built |= v.periods
		if same := d.findEqual(f); same != nil {
			same.periods |= v.periods
			same.skipPolicyPeriods |= v.periods & f.skipPolicyPeriods
			continue
		}

		f.periods = v.periods
		f.skipPolicyPeriods &= v.periods
		f.routing |= usesEarlierRules

		// If the newer rules do not fit the row or ignore it, this record becomes the primary one. The former primary record
		// becomes an alternative, unless it could not be built.
		if d.periods == 0 || d.routing.has(matchesNoRule) && !f.routing.has(matchesNoRule) {
			d.expectedRecord, *f = *f, d.expectedRecord
		}
		if f.periods != 0 {
			d.alternatives = d.alternatives[:n+1]
		}
	}
	return built
}

// findEqual returns the expected record in d that has the same content, timestamp and flags as f, or nil. It ignores
// usesEarlierRules, which addEarlierRecords has not yet set on f.
func (d *expectedSet) findEqual(f *expectedRecord) *expectedRecord {
	same := func(g *expectedRecord) bool {
		known := g.facts
		known.routing &^= usesEarlierRules
		return g.content == f.content && g.kafkaMillis == f.kafkaMillis && known == f.facts
	}

	if same(&d.expectedRecord) {
		return &d.expectedRecord
	}
	for i := range d.alternatives {
		if same(&d.alternatives[i]) {
			return &d.alternatives[i]
		}
	}
	return nil
}

// buildEarlier fills f with the row's expected record under the earlier rules v, and reports whether that succeeded. If
// a column or a schema that those rules need no longer exists, it builds as much of the record as it can, by trying
// Whole, Values and Routing in that order. Setting one of them to nil affects only v, which has its own copy of the
// RuleSet.
func (b *recordBuilder) buildEarlier(
	ctx context.Context, v *rulesVersion, row *outboxread.Row, f *expectedRecord,
) bool {
	if v.Whole != nil {
		err := b.buildWithRules(ctx, v.Whole, v.SkipsPoison, row, f)
		if err == nil {
			return true
		}
		if !isColumnMismatch(err) {
			// The schema cannot be loaded. Stop trying, or every row would send another request to the registry.
			v.Whole, v.Values = nil, nil
		}
	}

	hasValue := false
	if v.Values != nil {
		err := b.buildWithRules(ctx, v.Values, v.SkipsPoison, row, f)
		hasValue = err == nil && !f.routing.has(isPoison)
		if err != nil && !isColumnMismatch(err) {
			v.Values = nil
		}
	}
	if !hasValue && (v.Routing == nil || b.buildWithRules(ctx, v.Routing, v.SkipsPoison, row, f) != nil) {
		return false
	}

	// The record is incomplete, so a repair must not publish it. If its value equals the value in Kafka, that is enough to
	// delete a leftover row. If not, the row is not called different, because the published value may have included the
	// column that no longer exists.
	f.inexact |= valueMayDiffer | headersMayDiffer
	f.routing |= mustNotBeRepaired
	return true
}

// firstStart returns when the relay first began to publish. It returns the zero time if the rule history does not go
// back that far, because old periods were dropped (ForgottenUntil), or if rules have been removed since.
func (b *recordBuilder) firstStart() time.Time {
	h := b.ruleHistory.history
	if h == nil || h.ForgottenUntil != nil || len(h.RulesRemovedSince(h.Began())) > 0 {
		return time.Time{}
	}
	return h.Began()
}
