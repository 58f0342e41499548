package outbox

import "outbox-relay/router"

// Selector is the part of a rule that decides which rows are published.
type Selector struct {
	Table   string              `json:"table"`
	When    map[string][]string `json:"when,omitempty"`
	WhenNot map[string][]string `json:"when_not,omitempty"`
}

// Selectors returns the selector of each rule, in order.
func (rules Rules) Selectors() []Selector {
	out := make([]Selector, len(rules))
	for i, r := range rules {
		out[i].Table = router.TableName(r.Table).String()
		if len(r.When) > 0 {
			out[i].When = r.When
		}
		if len(r.WhenNot) > 0 {
			out[i].WhenNot = r.WhenNot
		}
	}
	return out
}

// SelectingRouter returns a router that makes a constant record of each row that one of the selectors matches.
func SelectingRouter(selectors []Selector) (*router.Router, error) {
	var o router.Options
	for _, s := range selectors {
		o.Rules = append(o.Rules, router.Rule{
			Table: s.Table, When: s.When, WhenNot: s.WhenNot, Otherwise: "ignore",
			Preset: "none", Topic: "t", Key: "k", Value: "v",
		})
	}
	return router.New(o)
}
