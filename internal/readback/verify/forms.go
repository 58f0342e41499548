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
// repair would publish, and carries the others until chooseForms has seen which of them Kafka has.

// RuleSet builds records under the rules of one period.
type RuleSet struct {
	// Whole builds complete records. The others need fewer columns: Values leaves out the timestamp and the headers
	// without an id, and Routing also the value and its schema. Any may be nil.
	Whole, Values, Routing *outboxread.Reader
	// These are as in Verifier.
	IDHeaders, DeadLetterTopics []string
	SkipsPoison                 func(rule int) bool
}

// configured stands for the rules of the configuration, which need not be those of any period.
const configured rulehistory.PeriodSet = 1 << 63

// version is the rules that a table has had in some periods.
type version struct {
	RuleSet

	rules   rulehistory.Rules
	periods rulehistory.PeriodSet
}

// tablePast is the history of a table, and its versions: today's, and then the newest first.
type tablePast struct {
	*rulehistory.TableHistory

	versions []*version
}

// past is what a run knows about earlier rules.
type past struct {
	history *rulehistory.History // nil if today's rules apply to all rows
	sets    []*RuleSet           // by period; nil for today's
	byTable map[router.TableName]*tablePast
	varied  bool // a row has several forms

	beforeSnapshot bool // a row is of that era

	layout      *event.Table // of the previous row, with its table's past
	table       *tablePast
	position    string // of the previous INSERT, with its transaction
	transaction gtid.GTID
}

// formBuilder builds a row's record again, under today's rules and the earlier ones.
type formBuilder struct {
	*question
	caveats *caveats
	topics  *topicSet

	hasher     hasher
	meter      recordsize.Meter
	described  map[string]*topic // see topicOf
	past       past
	normalizes bool // the values of rows and records; see compareNormalizing
}

// useHistory must precede the first row. h may be nil.
func (b *formBuilder) useHistory(h *rulehistory.History) {
	if h == nil {
		return
	}
	b.Verifier = new(*b.Verifier)
	b.Rows.Renames = h.Renames
	b.past = past{history: h, sets: make([]*RuleSet, len(h.Periods)), byTable: map[router.TableName]*tablePast{}}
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
		b.past.sets[i] = set
		b.IDHeaders = union(b.IDHeaders, set.IDHeaders)
		b.DeadLetterTopics = union(b.DeadLetterTopics, set.DeadLetterTopics)
	}
	b.hasher.idHeaders = b.IDHeaders
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// checkRulesKept notes a change of the relay's rules since useHistory.
func (b *formBuilder) checkRulesKept(now *rulehistory.History) {
	present := func(h *rulehistory.History) rulehistory.Rules { return h.Periods[len(h.Periods)-1].Rules }
	if then := b.past.history; then != nil && now != nil && !present(then).Equal(present(now)) {
		b.caveats.noProgress = "the relay's rules have changed during this check; run the command again"
	}
}

func (b *formBuilder) pastOf(row *outboxread.Row) *tablePast {
	p := &b.past
	if row.Table != p.layout {
		name := router.TableName(b.Rows.TableOf(row))
		if p.byTable[name] == nil {
			p.byTable[name] = &tablePast{TableHistory: p.history.Table(name), versions: b.versionsOf(name)}
		}
		p.layout, p.table = row.Table, p.byTable[name]
	}
	return p.table
}

func (b *formBuilder) versionsOf(table router.TableName) []*version {
	versions := []*version{{rules: b.Rules.Of(table), periods: configured}}
	for i, p := range slices.Backward(b.past.history.Periods) {
		rules := p.Rules.Of(table)
		if at := slices.IndexFunc(versions, func(v *version) bool { return v.rules.Equal(rules) }); at >= 0 {
			versions[at].periods |= 1 << i
		} else if len(rules) > 0 {
			versions = append(versions, &version{RuleSet: *b.past.sets[i], rules: rules, periods: 1 << i})
		}
	}
	return versions
}

// timeOf returns what places a row in the history.
func (p *past) timeOf(row *outboxread.Row) rulehistory.Row {
	if row.FromBinlog && p.position != string(row.Position) {
		p.position = string(row.Position)
		p.transaction, _ = gtid.Parse(p.position) // no position contains the zero value
	}
	return rulehistory.Row{
		FromBinlog: row.FromBinlog, Transaction: p.transaction, Number: row.Number, WrittenMillis: row.Micros / 1000, Values: row,
		LooksSent: row.LooksSent,
	}
}

// describe fills d with a row's newest form that has a record, and d.others with the rest.
func (b *formBuilder) describe(ctx context.Context, row *outboxread.Row, d *description) error {
	d.others = d.others[:0]
	err := b.build(ctx, b.Rows, b.SkipsPoison, row, &d.form)
	if b.past.history != nil && errors.Is(err, router.ErrNotWatched) { // only earlier rules cover its table
		d.setUnbuilt(row, ignored)
		err = nil
	}
	waits := b.polls() && !row.FromBinlog && row.State == outboxread.Unmarked
	if b.past.history == nil || waits {
		return err
	}
	t, at := b.pastOf(row), b.past.timeOf(row)
	place := t.Locate(&at)
	if place.ExpectedPeriods == 0 {
		place.ExpectedPeriods = configured
	}
	unwatched := place.Coverage == rulehistory.BeforeStart || place.Coverage == rulehistory.BeforeSnapshot
	if b.window != nil && unwatched {
		if row.FromBinlog {
			d.setUnbuilt(row, ignored)
			return nil
		}
		place.Coverage = rulehistory.Recorded // the audit reads only new rows of a table, whatever their times say
	}
	switch {
	case err == nil:
		d.periods = t.versions[0].periods
		d.skipping &= d.periods
	case isUnfit(err):
		d.setUnbuilt(row, poison)
	default:
		return err
	}
	built := b.addEarlierForms(ctx, t, place.PossiblePeriods|place.ExpectedPeriods, row, d)
	permitted := b.wasPermitted(ctx, t, &at, d, place.ExpectedPeriods)
	named := t.Skipped(&at, row.Position, &d.rec) || b.wasSkippedWithTopic(ctx, t, &at, d)
	skipped := permitted || named
	if built&place.ExpectedPeriods == 0 && place.Coverage == rulehistory.Recorded && !skipped {
		if err != nil {
			return err
		}
		d.history |= unbuilt
	}
	b.past.beforeSnapshot = b.past.beforeSnapshot || place.Coverage == rulehistory.BeforeSnapshot
	d.due, d.era = place.ExpectedPeriods, place.Coverage
	d.history |= when(eraProved, place.CoverageIsCertain) | when(skippedByHand, skipped) | when(inherited, place.MayPredateStart)
	d.history |= when(underPermit, permitted && !named)
	return nil
}

// isUnfit reports whether an error means that a row lacks the columns that some rules need.
func isUnfit(err error) bool {
	return errors.As(err, new(*router.ColumnError)) || errors.As(err, new(*router.KindError))
}

// setUnbuilt makes f the form of a row that has no record.
func (f *form) setUnbuilt(row *outboxread.Row, why shapeFacts) {
	*f = form{entry: entry{facts: facts{shape: why}, detail: ErrUnfit.Error(), millis: row.Micros / 1000}}
	f.setRow(row)
}

// addEarlierForms adds the forms of some periods to d, and returns the periods that have one.
func (b *formBuilder) addEarlierForms(
	ctx context.Context, t *tablePast, periods rulehistory.PeriodSet, row *outboxread.Row, d *description,
) rulehistory.PeriodSet {
	built := d.periods
	for _, v := range t.versions[1:] {
		n := len(d.others)
		d.others = slices.Grow(d.others, 1)
		f := &d.others[:n+1][n] // with the buffers of an earlier row
		if v.periods&periods == 0 || !b.buildEarlier(ctx, v, row, f) {
			continue
		}
		built |= v.periods
		if same := d.formLike(f); same != nil {
			same.periods |= v.periods
			same.skipping |= v.periods & f.skipping
			continue
		}
		f.periods = v.periods
		f.skipping &= v.periods
		f.shape |= earlierRules
		if d.periods == 0 || d.shape.has(ignored) && !f.shape.has(ignored) {
			d.form, *f = *f, d.form
		}
		if f.periods != 0 {
			d.others = d.others[:n+1]
		}
	}
	return built
}

// formLike returns the form of d that has the same record as f, or nil.
func (d *description) formLike(f *form) *form {
	same := func(g *form) bool {
		known := g.facts
		known.shape &^= earlierRules
		return g.content == f.content && g.millis == f.millis && known == f.facts
	}
	if same(&d.form) {
		return &d.form
	}
	for i := range d.others {
		if same(&d.others[i]) {
			return &d.others[i]
		}
	}
	return nil
}

// buildEarlier reports whether it could fill f. A column or a schema that the rules needed may be gone.
func (b *formBuilder) buildEarlier(ctx context.Context, v *version, row *outboxread.Row, f *form) bool {
	if v.Whole != nil {
		err := b.build(ctx, v.Whole, v.SkipsPoison, row, f)
		if err == nil {
			return true
		}
		if !isUnfit(err) {
			v.Whole, v.Values = nil, nil // or each row would ask the registry again
		}
	}

	hasValue := false
	if v.Values != nil {
		err := b.build(ctx, v.Values, v.SkipsPoison, row, f)
		hasValue = err == nil && !f.shape.has(poison)
		if err != nil && !isUnfit(err) {
			v.Values = nil
		}
	}
	if !hasValue && (v.Routing == nil || b.build(ctx, v.Routing, v.SkipsPoison, row, f) != nil) {
		return false
	}

	// An equal value proves a leftover. Another is no difference, since it may have included the column that is gone.
	f.loose |= looseValue | looseHeaders
	f.shape |= noRepair
	return true
}

// firstStart returns when the relay began to publish, or zero if its history does not go back that far.
func (b *formBuilder) firstStart() time.Time {
	h := b.past.history
	if h == nil || h.ForgottenUntil != nil || len(h.RulesRemovedSince(h.Began())) > 0 {
		return time.Time{}
	}
	return h.Began()
}
