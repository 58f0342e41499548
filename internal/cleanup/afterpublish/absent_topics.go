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
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// A row is read back soon after its commit, and deleted much later. This file finds the rows whose topic has gone
// meanwhile. That is no possible loss, because obsolete topics are deleted too, and a denied topic looks the same.

// Topics says what has become of the topics that the relay has written. Its methods do not block, and are safe for
// concurrent use.
type Topics interface {
	// Surveyed reports whether Kafka has just been asked, and a possible loss is recorded for each re-created topic. If
	// not, it has Kafka asked. lacks is set if a topic is absent that was first missed after a time.
	Surveyed(since time.Time) (confirmed, topicIsAbsent bool)
	// Absent reports whether Kafka no longer shows a written topic.
	Absent(topic string) bool
}

// WatchTopics starts a survey although nothing is being deleted, so that a topic which is created again is listed soon.
// absent may name a topic that is gone: after a start, the survey knows only its digest.
func (o *Options) WatchTopics(absent string) {
	if o.Topics != nil {
		o.Topics.Absent(absent)
		o.Topics.Surveyed(time.Time{})
	}
}

// topicRule is the part of a present or an earlier rule that chooses a topic.
type topicRule struct {
	period     *cleanup.RulePeriod
	fixedTopic string // the topic, if it is the same for all rows
	// hasAllConditions is set if all conditions can still be tested. A row that matches has then reached no later rule of the era.
	hasAllConditions  bool
	buildsWholeRecord bool // the router builds the whole record, since the topic is no template
	router            *router.Router
	binding           *router.Binding // nil if the rule no longer fits the table
}

// topicRules finds the topics that may have the records of a table's rows. One goroutine uses it.
type topicRules struct {
	rules []topicRule
	rec   router.Record
}

// newTopicRules binds the rules of all eras to today's columns. writtenAs is the table's name in the binlog.
func (o *Options) newTopicRules(t *Table, writtenAs binlog.TableName, columns *event.Table) *topicRules {
	var found topicRules
	for i := range o.Eras {
		for _, rule := range o.Eras[i].Routes.Rules {
			pattern, _ := router.ParseTableName(rule.Table)
			if pattern.Covers(router.TableName(t.Name), columns.FoldCase) ||
				pattern.Covers(router.TableName(writtenAs), columns.FoldCase) {
				found.rules = append(found.rules, o.newTopicRule(&o.Eras[i], rule, t, columns))
			}
		}
	}
	return &found
}

func (o *Options) newTopicRule(period *cleanup.RulePeriod, rule router.Rule, t *Table, columns *event.Table) topicRule {
	conditions := len(rule.When) + len(rule.WhenNot)
	rule.Table, rule.Otherwise = router.TableName(t.Name).String(), "ignore"
	rule.When, rule.WhenNot = t.withoutMarkingConditions(rule.When), t.withoutMarkingConditions(rule.WhenNot)
	out := topicRule{period: period, hasAllConditions: len(rule.When)+len(rule.WhenNot) == conditions}

	routes, err := router.New(router.Options{Rules: []router.Rule{rule}})
	if err != nil {
		return out
	}
	use := routes.Topics()[0]
	out.fixedTopic, out.buildsWholeRecord = use.Topic, rule.Debezium != nil

	if !out.buildsWholeRecord { // a column of the rest of the record may have been dropped since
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

// topicAbsence says why a row is kept.
type topicAbsence struct {
	topic  string // empty if the row cannot be routed, so that it may be of any topic
	period *cleanup.RulePeriod
}

// findAbsentTopic returns nil unless the record of a row may have been in an absent topic. The row is not older than written.
func (r *topicRules) findAbsentTopic(cells []event.Cell, written time.Time, absent func(topic string) bool) *topicAbsence {
	if len(r.rules) == 0 {
		return &topicAbsence{}
	}

	var matchedPeriod *cleanup.RulePeriod
	for _, rule := range r.rules {
		if rule.period == matchedPeriod || !rule.period.Covers(written) {
			continue
		}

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

// rowsWithExistingTopics reads rows of a batch from their table, and returns those whose topics Kafka still shows.
func (w *writer) rowsWithExistingTopics(ctx context.Context, t *Table, b *batch, rows []*row) ([]*row, error) {
	w.topicCheckReader.switchTable(w, t)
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

		written := b.firstCommit
		if w.topicCheckReader.extraSQL != "" {
			written = earliestPublishTime(from.Extra())
		}

		own := id.identify(r, b.Key)
		if absence := rules.findAbsentTopic(r.Cells, written, w.o.Topics.Absent); absence == nil {
			topicExists[keyOf(own)] = true
		} else if b.absentTopicRows != nil {
			b.absentTopicRows.add(t, own, absence, func() string { return rules.sameTopicSQL(r, absence.period) })
		}
		return nil
	}

	err := w.topicCheckReader.read(ctx, rows, visit, func(*row, error) error { return nil })
	return slices.DeleteFunc(slices.Clone(rows), func(r *row) bool { return !topicExists[keyOf(r)] }), err
}

// earliestPublishTime returns a time before a row was published, given its publishedAgeSQL.
func earliestPublishTime(age string) time.Time {
	seconds, err := strconv.Atoi(age)
	if err != nil {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(seconds)*time.Second - markTimeTolerance)
}
