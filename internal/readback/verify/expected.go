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

// A row has a form for each version of its table's rules that may have published it. Its entry is the form that a
// repair would publish, and carries the others until chooseExpectedRecords has seen which of them Kafka has.

// RuleSet builds records under the rules of one period.
type RuleSet struct {
	// Whole builds complete records. The others need fewer columns: Values leaves out the timestamp and the headers
	// without an id, and Routing also the value and its schema. Any may be nil.
	Whole, Values, Routing *outboxread.Reader
	// These are as in Verifier.
	IDHeaders, DeadLetterTopics []string
	SkipsPoison                 func(rule int) bool
}

// configuredPeriod stands for the rules of the configuration, which need not be those of any period.
const configuredPeriod rulehistory.PeriodSet = 1 << 63

// rulesVersion is the rules that a table has had in some periods.
type rulesVersion struct {
	RuleSet

	rules   rulehistory.Rules
	periods rulehistory.PeriodSet
}

// tableRuleHistory is the history of a table, and its versions: today's, and then the newest first.
type tableRuleHistory struct {
	*rulehistory.TableHistory

	versions []*rulesVersion
}

// ruleHistoryState is what a run knows about earlier rules.
type ruleHistoryState struct {
	history         *rulehistory.History // nil if today's rules apply to all rows
	ruleSets        []*RuleSet           // by period; nil for today's
	byTable         map[router.TableName]*tableRuleHistory
	hasAlternatives bool // a row has several forms

	hasRowBeforeSnapshot bool // a row is of that era

	lastLayout      *event.Table // of the previous row, with its table's past
	lastTable       *tableRuleHistory
	lastPosition    string // of the previous INSERT, with its transaction
	lastTransaction gtid.GTID
}

// recordBuilder builds a row's record again, under today's rules and the earlier ones.
type recordBuilder struct {
	*runParams
	caveats *caveats
	topics  *topicSet

	hasher          recordHasher
	meter           recordsize.Meter
	describedTopics map[string]*topic // see topicOf
	ruleHistory     ruleHistoryState
	normalizesJSON  bool // the values of rows and records; see compareNormalizing
}

// useHistory must precede the first row. h may be nil.
func (b *recordBuilder) useHistory(h *rulehistory.History) {
	if h == nil {
		return
	}
	b.Verifier = new(*b.Verifier)
	b.Rows.Renames = h.Renames
	b.ruleHistory = ruleHistoryState{history: h, ruleSets: make([]*RuleSet, len(h.Periods)), byTable: map[router.TableName]*tableRuleHistory{}}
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

// warnIfRulesChanged notes a change of the relay's rules since useHistory.
func (b *recordBuilder) warnIfRulesChanged(now *rulehistory.History) {
	present := func(h *rulehistory.History) rulehistory.Rules { return h.Periods[len(h.Periods)-1].Rules }
	if then := b.ruleHistory.history; then != nil && now != nil && !present(then).Equal(present(now)) {
		b.caveats.whyProgressUnknown = "the relay's rules have changed during this check; run the command again"
	}
}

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

// toHistoryRow returns what places a row in the history.
func (p *ruleHistoryState) toHistoryRow(row *outboxread.Row) rulehistory.Row {
	if row.FromBinlog && p.lastPosition != string(row.Position) {
		p.lastPosition = string(row.Position)
		p.lastTransaction, _ = gtid.Parse(p.lastPosition) // no position contains the zero value
	}
	return rulehistory.Row{
		FromBinlog: row.FromBinlog, Transaction: p.lastTransaction, Number: row.Number, WrittenMillis: row.Micros / 1000, Values: row,
		LooksSent: row.LooksSent,
	}
}

// buildExpected fills d with a row's newest form that has a record, and d.others with the rest.
func (b *recordBuilder) buildExpected(ctx context.Context, row *outboxread.Row, d *expectedSet) error {
	d.alternatives = d.alternatives[:0]
	err := b.buildWithRules(ctx, b.Rows, b.SkipsPoison, row, &d.expectedRecord)
	if b.ruleHistory.history != nil && errors.Is(err, router.ErrNotWatched) { // only earlier rules cover its table
		d.setWithoutRecord(row, matchesNoRule)
		err = nil
	}
	isPending := b.isPolling() && !row.FromBinlog && row.State == outboxread.Unmarked
	if b.ruleHistory.history == nil || isPending {
		return err
	}
	t, at := b.tableHistoryOf(row), b.ruleHistory.toHistoryRow(row)
	location := t.Locate(&at)
	if location.ExpectedPeriods == 0 {
		location.ExpectedPeriods = configuredPeriod
	}
	unwatched := location.Coverage == rulehistory.BeforeStart || location.Coverage == rulehistory.BeforeSnapshot
	if b.window != nil && unwatched {
		if row.FromBinlog {
			d.setWithoutRecord(row, matchesNoRule)
			return nil
		}
		location.Coverage = rulehistory.Recorded // the audit reads only new rows of a table, whatever their times say
	}
	switch {
	case err == nil:
		d.periods = t.versions[0].periods
		d.skipPolicyPeriods &= d.periods
	case isColumnMismatch(err):
		d.setWithoutRecord(row, isPoison)
	default:
		return err
	}
	built := b.addEarlierRecords(ctx, t, location.PossiblePeriods|location.ExpectedPeriods, row, d)
	permitted := b.wasCoveredByPermit(ctx, t, &at, d, location.ExpectedPeriods)
	skippedExplicitly := t.Skipped(&at, row.Position, &d.rec) || b.wasSkippedWithTopic(ctx, t, &at, d)
	skipped := permitted || skippedExplicitly
	if built&location.ExpectedPeriods == 0 && location.Coverage == rulehistory.Recorded && !skipped {
		if err != nil {
			return err
		}
		d.history |= cannotBeRebuilt
	}
	b.ruleHistory.hasRowBeforeSnapshot = b.ruleHistory.hasRowBeforeSnapshot || location.Coverage == rulehistory.BeforeSnapshot
	d.expectedPeriods, d.historyCoverage = location.ExpectedPeriods, location.Coverage
	d.history |= factIf(coverageIsCertain, location.CoverageIsCertain) | factIf(wasSkippedByOperator, skipped) | factIf(mayPredateRelay, location.MayPredateStart)
	d.history |= factIf(wasSkippedByPermit, permitted && !skippedExplicitly)
	return nil
}

// isColumnMismatch reports whether an error means that a row lacks the columns that some rules need.
func isColumnMismatch(err error) bool {
	return errors.As(err, new(*router.ColumnError)) || errors.As(err, new(*router.KindError))
}

// setWithoutRecord makes f the form of a row that has no record.
func (f *expectedRecord) setWithoutRecord(row *outboxread.Row, why routingFacts) {
	*f = expectedRecord{entry: entry{facts: facts{routing: why}, detail: ErrColumnMismatch.Error(), millis: row.Micros / 1000}}
	f.setRow(row)
}

// addEarlierRecords adds the forms of some periods to d, and returns the periods that have one.
func (b *recordBuilder) addEarlierRecords(
	ctx context.Context, t *tableRuleHistory, periods rulehistory.PeriodSet, row *outboxread.Row, d *expectedSet,
) rulehistory.PeriodSet {
	built := d.periods
	for _, v := range t.versions[1:] {
		n := len(d.alternatives)
		d.alternatives = slices.Grow(d.alternatives, 1)
		f := &d.alternatives[:n+1][n] // with the buffers of an earlier row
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
		if d.periods == 0 || d.routing.has(matchesNoRule) && !f.routing.has(matchesNoRule) {
			d.expectedRecord, *f = *f, d.expectedRecord
		}
		if f.periods != 0 {
			d.alternatives = d.alternatives[:n+1]
		}
	}
	return built
}

// findEqual returns the form of d that has the same record as f, or nil.
func (d *expectedSet) findEqual(f *expectedRecord) *expectedRecord {
	same := func(g *expectedRecord) bool {
		known := g.facts
		known.routing &^= usesEarlierRules
		return g.content == f.content && g.millis == f.millis && known == f.facts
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

// buildEarlier reports whether it could fill f. A column or a schema that the rules needed may be gone.
func (b *recordBuilder) buildEarlier(ctx context.Context, v *rulesVersion, row *outboxread.Row, f *expectedRecord) bool {
	if v.Whole != nil {
		err := b.buildWithRules(ctx, v.Whole, v.SkipsPoison, row, f)
		if err == nil {
			return true
		}
		if !isColumnMismatch(err) {
			v.Whole, v.Values = nil, nil // or each row would ask the registry again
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

	// An equal value proves a leftover. Another is no difference, since it may have included the column that is gone.
	f.inexact |= valueMayDiffer | headersMayDiffer
	f.routing |= mustNotBeRepaired
	return true
}

// firstStart returns when the relay began to publish, or zero if its history does not go back that far.
func (b *recordBuilder) firstStart() time.Time {
	h := b.ruleHistory.history
	if h == nil || h.ForgottenUntil != nil || len(h.RulesRemovedSince(h.Began())) > 0 {
		return time.Time{}
	}
	return h.Began()
}
