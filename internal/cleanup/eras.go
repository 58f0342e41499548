package cleanup

import (
	"slices"
	"time"

	"outbox-relay/router"
)

// Era is a set of rules, and the time until which they chose the topics of rows.
type Era struct {
	Routes router.Options
	Until  time.Time // zero for the present rules
}

// Covers reports whether the rules may have published a row of that time.
func (e *Era) Covers(written time.Time) bool { return e.Until.IsZero() || !written.After(e.Until) }

// Retirement finds the topics that only earlier rules name. The relay stops watching one once the cleanup has passed
// its last row. Otherwise the return of its name would count as a loss for ever.
type Retirement struct {
	uses     map[string]topicUse // by template
	reserved map[string]string
}

// topicUse is a topic template with the last era that had it.
type topicUse struct {
	router.TopicUse

	era *Era
}

// NewRetirement takes the eras from the present one to the oldest.
func NewRetirement(eras []Era) Retirement {
	r := Retirement{uses: map[string]topicUse{}, reserved: eras[0].Routes.Reserved}
	for i := range slices.Backward(eras) {
		rules, err := router.New(eras[i].Routes)
		if err != nil { // they may name any topic
			return Retirement{}
		}
		for _, use := range rules.Topics() {
			r.uses[use.Template] = topicUse{use, &eras[i]}
		}
	}
	return r
}

// Retired returns the topics that no rule has named since a time. Those of templates must be among written. It also
// reports whether a later time can retire more.
func (r Retirement) Retired(since time.Time, written []string) (retired []string, more bool) {
	for _, use := range r.uses {
		switch {
		case use.era.Covers(since):
			more = more || !use.era.Until.IsZero()
		case use.Topic != "":
			retired = append(retired, use.Topic)
		default:
			others := func(name string) bool { return !use.Matches(name) }
			retired = append(retired, slices.DeleteFunc(slices.Clone(written), others)...)
		}
	}
	return slices.DeleteFunc(retired, func(name string) bool { return r.names(name, since) }), more
}

func (r Retirement) names(topic string, since time.Time) bool {
	for _, use := range r.uses {
		if use.era.Covers(since) && use.Matches(topic) {
			return true
		}
	}
	return r.reserved[topic] != ""
}
