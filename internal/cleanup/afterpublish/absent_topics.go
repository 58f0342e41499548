package afterpublish

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// This file keeps rows from being deleted if their topic has disappeared. Retention and the delayed delete remove a row
// long after it was published and audited. If the topic was deleted in between, the row may be the only copy of its
// event. The relay does not report an absent topic as a possible loss, because operators also delete obsolete topics,
// and a topic that an ACL hides looks the same.
//
// Instead, while any topic is absent, writer.deletableRows calls rowsWithExistingTopics before each DELETE. That method
// reads the rows from their table and routes them again to find their topics. The rules may have changed since a row
// was published, so it tries the rules of every rule period in which the row could have been published.

// Topics gives the results of the topic survey. Its methods do not block, and are safe for concurrent use.
type Topics interface {
	// Surveyed reports in confirmed whether a survey has finished within the last few seconds, and has recorded a possible
	// loss for each re-created topic. If not, Surveyed requests a new survey. topicIsAbsent is set if a topic is absent
	// that the survey first found missing after since. With a zero since, any absent topic counts.
	Surveyed(since time.Time) (confirmed, topicIsAbsent bool)
	// Absent reports whether the relay has written to a topic that Kafka no longer lists.
	Absent(topic string) bool
}

// WatchTopics requests a topic survey although nothing is being deleted, so that the relay soon notices when an absent
// topic is created again. The sweeper calls it while it keeps rows.
//
// absent is the name of a topic that is known to be absent, or empty. After a restart the survey has only a hash of
// that name, and the call to Absent gives it the name to ask Kafka for.
func (o *Options) WatchTopics(absent string) {
	if o.Topics != nil {
		o.Topics.Absent(absent)
		o.Topics.Surveyed(time.Time{})
	}
}

// topicRule is one current or earlier rule, reduced to what is needed to find a row's topic.
type topicRule struct {
	period     *cleanup.RulePeriod // the period in which the rule applied
	fixedTopic string              // the topic, if it is the same for all rows
	// hasAllConditions is false if a condition had to be dropped because it reads a column that marking changes. If it is
	// true, a row that matches this rule cannot have been routed by a later rule of the same period.
	hasAllConditions bool
	// buildsWholeRecord is set for a rule with Debezium settings. Its topic is not a simple template, so the router has to
	// build the whole record to find the topic.
	buildsWholeRecord bool
	router            *router.Router  // routes by this rule alone
	binding           *router.Binding // nil if the rule no longer fits the table
}

// topicRules finds the topics to which the rows of one table may have been published. It is not safe for concurrent
// use.
type topicRules struct {
	rules []topicRule   // grouped by period, and in the order of the configuration within each period
	rec   router.Record // a buffer for routing
}

// newTopicRules collects the rules of all rule periods that apply to table t, and binds them to the table's current
// columns. writtenAs is the table's name in the binlog, which differs from t.Name after a rename.
func (o *Options) newTopicRules(t *Table, writtenAs catalog.TableName, columns *event.Table) *topicRules {
	var found topicRules
	for i := range o.Eras {
		for _, rule := range o.Eras[i].Routes.Rules {
			pattern, _ := router.ParseTableName(rule.Table)
			// An earlier rule may know the table only by its name from before a rename.
			if pattern.Covers(router.TableName(t.Name), columns.FoldCase) ||
				pattern.Covers(router.TableName(writtenAs), columns.FoldCase) {
				found.rules = append(found.rules, o.newTopicRule(&o.Eras[i], rule, t, columns))
			}
		}
	}
	return &found
}

// newTopicRule prepares one rule for routing the rows of t as they are now. Marking may have changed columns such as
// the status since a row was published, so conditions on those columns are dropped. If the rule cannot be compiled or
// bound, the result has no binding.
func (o *Options) newTopicRule(period *cleanup.RulePeriod, rule router.Rule, t *Table, columns *event.Table) topicRule {
	conditions := len(rule.When) + len(rule.WhenNot)
	// Apply the rule to the table's current name, and make the router ignore a row that does not meet the conditions.
	rule.Table, rule.Otherwise = router.TableName(t.Name).String(), "ignore"
	rule.When, rule.WhenNot = t.withoutMarkingConditions(rule.When), t.withoutMarkingConditions(rule.WhenNot)
	out := topicRule{period: period, hasAllConditions: len(rule.When)+len(rule.WhenNot) == conditions}

	routes, err := router.New(router.Options{Rules: []router.Rule{rule}})
	if err != nil {
		return out
	}
	use := routes.Topics()[0]
	out.fixedTopic, out.buildsWholeRecord = use.Topic, rule.Debezium != nil

	// Replace the key and the value with constants. Only the topic matters here, and a column that the rest of the record
	// needs may have been dropped since the rule applied.
	if !out.buildsWholeRecord {
		routes, err = router.New(router.Options{Rules: []router.Rule{{
			Table: rule.Table, When: rule.When, WhenNot: rule.WhenNot, Otherwise: rule.Otherwise,
			Preset: "none", Topic: use.Template, Key: "k", Value: "v",
		}}})
	}
	if err == nil {
		out.router = routes
		out.binding, _ = o.bind(routes, columns)
	}
	return out
}

// topicAbsence describes the absent topic because of which a row is kept.
type topicAbsence struct {
	topic  string              // empty if the row's topic cannot be determined, so that it could be the absent one
	period *cleanup.RulePeriod // the period of the rule that chose the topic; nil if no rule covers the table
}

// findAbsentTopic returns the absent topic to which a row may have been published, or nil if all its possible topics
// exist. A row whose topic cannot be determined counts as having an absent topic.
//
// written is the earliest time at which the row can have been published. For example, suppose that the rules sent rows
// to topic A until 12:00, and to topic B afterwards. A row written at 11:00 is kept if A or B is absent, because the
// relay may have published it late. A row written at 13:00 is kept only if B is absent.
func (r *topicRules) findAbsentTopic(
	cells []event.Cell, written time.Time, absent func(topic string) bool,
) *topicAbsence {
	if len(r.rules) == 0 {
		return &topicAbsence{}
	}

	var matchedPeriod *cleanup.RulePeriod // the period in which a rule has certainly matched the row
	for _, rule := range r.rules {
		// Skip the remaining rules of a period once one has certainly matched, because the first match decides. Also skip a
		// period that ended before the row was written. The period's start does not matter, because an older row may have
		// been published late.
		if rule.period == matchedPeriod || !rule.period.Covers(written) {
			continue
		}

		// If the rule has no binding, or routing fails, only a fixed topic is known. An empty topic means that it is unknown.
		topic := rule.fixedTopic
		if rule.binding != nil {
			outcome, _ := rule.router.Route(rule.binding, cells, router.Meta{}, 0, &r.rec)
			if outcome == router.Ignored {
				continue
			}
			if outcome == router.Routed {
				topic = r.rec.Topic
			}
			if outcome == router.Routed && rule.hasAllConditions {
				matchedPeriod = rule.period
			}
		}
		if topic == "" || absent(topic) {
			return &topicAbsence{topic, rule.period}
		}
	}
	return nil
}

// rowsWithExistingTopics reads the values of the given rows of batch b from table t, and returns those whose possible
// topics all exist. The caller may delete only the returned rows, so a row that cannot be read is left out. Rows with
// an absent topic are counted in b.absentTopicRows, if the batch has that counter.
func (w *writer) rowsWithExistingTopics(ctx context.Context, t *Table, b *batch, rows []*row) ([]*row, error) {
	w.topicCheckReader.switchTable(w, t)
	// Retention's batches (evidence Expired) do not come from the binlog and have no commit time, so select the age of
	// each row's mark.
	if w.evidence == cleanup.Expired {
		w.topicCheckReader.extraSQL = t.publishedAgeSQL()
	}

	var rules *topicRules
	var id rowIdentifier
	topicExists := map[string]bool{}
	keyOf := func(r *row) string { return strings.Join(r.Key, ",") }
	visit := func(r *binlog.Row, from *rowscan.Rows) error {
		if rules == nil {
			rules = w.o.newTopicRules(t, b.Table, r.Table)
		}

		// For a batch from the binlog, the commit time of the first row is used for all rows. Other batches have the zero
		// time there, which every period covers. A time that is too early is safe, because it only adds topics to check.
		written := b.firstCommit
		if w.topicCheckReader.extraSQL != "" {
			written = earliestPublishTime(from.Extra())
		}

		// own has the primary key of the row that was read, which links that row to an element of rows.
		own := id.identify(r, b.Key)
		if absence := rules.findAbsentTopic(r.Cells, written, w.o.Topics.Absent); absence == nil {
			topicExists[keyOf(own)] = true
		} else if b.absentTopicRows != nil {
			b.absentTopicRows.add(t, own, absence, func() string { return rules.sameTopicSQL(r, absence.period) })
		}
		return nil
	}

	err := w.topicCheckReader.read(ctx, rows, visit, ignoreUnreadable)
	return slices.DeleteFunc(slices.Clone(rows), func(r *row) bool { return !topicExists[keyOf(r)] }), err
}

// earliestPublishTime returns the earliest time at which a row can have been published. age is the number of seconds
// since the row was marked, as selected by publishedAgeSQL. If age is not a number, the result is the zero time, which
// selects all rule periods. markTimeTolerance is subtracted because a row is marked a little after it is published, and
// the clocks of the relay and the server can differ.
func earliestPublishTime(age string) time.Time {
	seconds, err := strconv.Atoi(age)
	if err != nil {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(seconds)*time.Second - markTimeTolerance)
}
