package cleanup

import (
	"slices"
	"time"

	"outbox-relay/router"
)

// This file decides when the topic survey can forget a topic that the rules no longer use. The survey must cover such a
// topic as long as rows that were published to it wait to be deleted. But it must not cover the topic for ever: if the
// obsolete topic were deleted and its name used again later, the survey would report a possible loss.
//
// For example, the rules sent rows to topic A until Monday, and to topic B since then. With a retention of three days,
// the last row of topic A is deleted on Thursday. From then on A is "retired". The relay calls
// RetiredTopicFinder.Retired periodically, and removes the retired topics from the survey.

// RulePeriod has the routing rules of one rule period, and the time at which that period ended.
type RulePeriod struct {
	Routes router.Options
	Until  time.Time // zero for the current rules
}

// Covers reports whether the period's rules may have published a row that was written at the given time. Only the end
// of the period matters, because a row that was written before the period began may have been published during the
// period.
func (e *RulePeriod) Covers(written time.Time) bool {
	return e.Until.IsZero() || !written.After(e.Until)
}

// RetiredTopicFinder finds the topics that only earlier rules use, and whose rows the cleanup has finished. The zero
// value finds no topics.
type RetiredTopicFinder struct {
	usesByTemplate map[string]topicUse // the topic templates of all periods
	reserved       map[string]string   // the relay's own topics, such as the dead-letter topic, which never retire
}

// topicUse is the topic template of a rule, such as "orders" or "outbox.{type}", with the latest period that had this
// template.
type topicUse struct {
	router.TopicUse

	lastPeriod *RulePeriod
}

// NewRetiredTopicFinder returns a finder for the given periods. They must be ordered from the current period to the
// oldest, and there must be at least one.
func NewRetiredTopicFinder(periods []RulePeriod) RetiredTopicFinder {
	r := RetiredTopicFinder{usesByTemplate: map[string]topicUse{}, reserved: periods[0].Routes.Reserved}

	// Go from the oldest period to the newest, so that each template ends up with its latest period.
	for i := range slices.Backward(periods) {
		rules, err := router.New(periods[i].Routes)
		if err != nil { // rules that cannot be compiled may have used any topic, so retire none
			return RetiredTopicFinder{}
		}
		for _, use := range rules.Topics() {
			r.usesByTemplate[use.Template] = topicUse{use, &periods[i]}
		}
	}
	return r
}

// Retired returns the topics that no rule has used since the given time. since must be before every row that the
// cleanup has yet to delete. written lists the topics to which the relay has published, and is needed to find the
// topics of a template with placeholders. more reports whether a call with a later time could retire further topics.
func (r RetiredTopicFinder) Retired(since time.Time, written []string) (retired []string, more bool) {
	for _, use := range r.usesByTemplate {
		switch {
		case use.lastPeriod.Covers(since):
			// Rows of this template may still be waiting. Its topics can retire later, unless the current rules use it.
			more = more || !use.lastPeriod.Until.IsZero()
		case use.Topic != "": // the template is a fixed name
			retired = append(retired, use.Topic)
		default:
			others := func(name string) bool { return !use.Matches(name) }
			retired = append(retired, slices.DeleteFunc(slices.Clone(written), others)...)
		}
	}

	// A topic can match both an obsolete template and a template that is still in use.
	return slices.DeleteFunc(retired, func(name string) bool { return r.isStillNamed(name, since) }), more
}

// isStillNamed reports whether the relay uses a topic itself, or whether the topic matches a template that a rule has
// had since the given time.
func (r RetiredTopicFinder) isStillNamed(topic string, since time.Time) bool {
	for _, use := range r.usesByTemplate {
		if use.lastPeriod.Covers(since) && use.Matches(topic) {
			return true
		}
	}
	return r.reserved[topic] != ""
}
