package cleanup

import (
	"slices"
	"time"

	"outbox-relay/router"
)

// RulePeriod is a set of rules, and the time until which they chose the topics of rows.
type RulePeriod struct {
	Routes router.Options
	Until  time.Time // zero for the present rules
}

// Covers reports whether the rules may have published a row of that time.
func (e *RulePeriod) Covers(written time.Time) bool {
	return e.Until.IsZero() || !written.After(e.Until)
}

// RetiredTopicFinder finds the topics that only earlier rules name. The relay stops watching one once the cleanup has passed
// its last row. Otherwise the return of its name would count as a loss for ever.
type RetiredTopicFinder struct {
	usesByTemplate map[string]topicUse // by template
	reserved       map[string]string
}

// topicUse is a topic template with the last era that had it.
type topicUse struct {
	router.TopicUse

	lastPeriod *RulePeriod
}

// NewRetiredTopicFinder takes the eras from the present one to the oldest.
func NewRetiredTopicFinder(periods []RulePeriod) RetiredTopicFinder {
	r := RetiredTopicFinder{usesByTemplate: map[string]topicUse{}, reserved: periods[0].Routes.Reserved}
	for i := range slices.Backward(periods) {
		rules, err := router.New(periods[i].Routes)
		if err != nil { // they may name any topic
			return RetiredTopicFinder{}
		}
		for _, use := range rules.Topics() {
			r.usesByTemplate[use.Template] = topicUse{use, &periods[i]}
		}
	}
	return r
}

// Retired returns the topics that no rule has named since a time. Those of templates must be among written. It also
// reports whether a later time can retire more.
func (r RetiredTopicFinder) Retired(since time.Time, written []string) (retired []string, more bool) {
	for _, use := range r.usesByTemplate {
		switch {
		case use.lastPeriod.Covers(since):
			more = more || !use.lastPeriod.Until.IsZero()
		case use.Topic != "":
			retired = append(retired, use.Topic)
		default:
			others := func(name string) bool { return !use.Matches(name) }
			retired = append(retired, slices.DeleteFunc(slices.Clone(written), others)...)
		}
	}
	return slices.DeleteFunc(retired, func(name string) bool { return r.isStillNamed(name, since) }), more
}

func (r RetiredTopicFinder) isStillNamed(topic string, since time.Time) bool {
	for _, use := range r.usesByTemplate {
		if use.lastPeriod.Covers(since) && use.Matches(topic) {
			return true
		}
	}
	return r.reserved[topic] != ""
}
