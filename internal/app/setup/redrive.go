package setup

import (
	"context"
	"maps"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/schemaregistry"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A dead letter whose value has yet to be encoded stores its subject and the index of its rule. The rules may have been
// reordered or removed since, and the index alone would then select another rule's format or version. A value can fit
// that schema too, so consumers would get a wrong record without any error. This file looks the index up in the rule
// history, and refuses the dead letter if its schema is in doubt.

// redriveEncoder encodes the values of dead letters. One goroutine at a time uses it.
type redriveEncoder struct {
	cfg     *config.Config
	encoder *schemaregistry.Encoder

	historyRead bool
	history     *rulehistory.History // nil if the checkpoint has none, or cannot be read
}

func newRedriveEncoder(cfg *config.Config) *redriveEncoder {
	return &redriveEncoder{cfg: cfg, encoder: SchemaEncoder(cfg)}
}

// Encode implements sink.Encoder. The first call reads the checkpoint.
func (e *redriveEncoder) Encode(ctx context.Context, rec *router.Record) error {
	if !e.historyRead {
		e.historyRead = true
		if c, err := ReadCheckpoint(ctx, e.cfg); err == nil && c != nil {
			e.history = rulehistory.Decode(c.RuleHistory)
		}
	}

	rule, doubt := ruleOfDeadLetter(e.cfg, e.history, rec)
	if doubt != "" {
		return schemaregistry.Mismatch(rec, doubt, nil)
	}

	// The rule may only share its schema with the dead letter's own, so it must not decide anything else.
	rec.Rule = rule
	err := e.encoder.Encode(ctx, rec)
	rec.Rule = router.NoRule
	return err
}

// ruleOfDeadLetter returns the index of a rule in cfg that has the schema of a restored dead letter, or else why there
// is none. history may be nil.
//
// A rule is recognized by its table and conditions, because a user edits its schema to make its dead letters fit. If
// that identifies no rule, the schema is still certain if the table's rules never had a choice of schemas.
func ruleOfDeadLetter(cfg *config.Config, history *rulehistory.History, rec *router.Record) (_ int32, doubt string) {
	table, _ := router.ParseTableName(rec.Table) // a damaged name matches no rule
	applies := func(t config.Table) bool {
		return HasSchema(t) && (router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}).Covers(table, true)
	}
	first := slices.IndexFunc(cfg.Tables, applies)
	if first < 0 {
		return router.NoRule, "the rule that had this schema is no longer in the configuration"
	}

	periods, complete := rulesSince(history, earliestWrite(cfg, table, rec))
	var writers []config.Table // the rules that the stored index can have meant
	hadChoice := hasSeveralSchemas(cfg.Tables, applies)
	for _, rules := range periods {
		if rec.Rule >= 0 && int(rec.Rule) < len(rules) && applies(rules[rec.Rule]) {
			writers = append(writers, rules[rec.Rule])
		}
		hadChoice = hadChoice || hasSeveralSchemas(rules, applies)
	}

	if complete && len(writers) > 0 {
		isWriter := func(t config.Table) bool {
			return applies(t) && !slices.ContainsFunc(writers, func(w config.Table) bool { return !selectSameRows(t, w) })
		}
		if i := slices.IndexFunc(cfg.Tables, isWriter); i >= 0 {
			return int32(i), ""
		}
	}

	switch {
	case !hadChoice:
		return int32(first), ""
	case history == nil:
		return router.NoRule, "its table has several schemas, and the relay's checkpoint, which shows the rule of " +
			"this dead letter, cannot be read"
	}
	return router.NoRule, "the rules of its table have changed, so its schema is in doubt; " +
		`"outbox-relay fix" publishes the row from its table`
}

// earliestWrite returns a time before which a dead letter cannot have been written. Its timestamp is the commit time or
// later, unless a column supplies it.
func earliestWrite(cfg *config.Config, table router.TableName, rec *router.Record) time.Time {
	if slices.ContainsFunc(RulesCovering(cfg, table, true), hasTimestampColumn) {
		return time.UnixMilli(0)
	}
	return time.UnixMilli(rec.TimestampMillis)
}

// rulesSince returns each list of rules that the relay has applied since t. complete is false if some are unknown.
func rulesSince(history *rulehistory.History, t time.Time) (periods [][]config.Table, complete bool) {
	recent := history.Since(t)
	if recent == nil {
		return nil, false
	}

	complete = recent.ForgottenUntil == nil
	for _, p := range recent.Periods {
		rules := RestoredRules(p.Rules)
		periods, complete = append(periods, rules), complete && len(rules) == len(p.Rules)
	}
	return periods, complete
}

// hasSeveralSchemas reports whether the rules that apply would encode a value differently. Their subjects do not
// matter, because a dead letter stores its own.
func hasSeveralSchemas(rules []config.Table, applies func(config.Table) bool) bool {
	schemas := map[schemaregistry.Rule]bool{}
	for _, t := range rules {
		if applies(t) {
			schemas[schemaRuleOf(t)] = true
		}
	}
	return len(schemas) > 1
}

func selectSameRows(a, b config.Table) bool {
	return NameOf(a.Table) == NameOf(b.Table) &&
		maps.EqualFunc(a.When, b.When, slices.Equal) && maps.EqualFunc(a.WhenNot, b.WhenNot, slices.Equal)
}
