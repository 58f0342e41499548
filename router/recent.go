package router

import "outbox-relay/binlog/event"

// recentTopics caches the results of a topic template with one column, keyed by that column's raw bytes. Values are
// hashed to slots, so a few alternating topics all stay cached.
type recentTopics struct {
	column int // the template's column; negative if it does not have exactly one
	slots  [8]recentTopic
}

type recentTopic struct {
	raw   []byte
	topic string // empty if the slot is unused
}

// maxRecent is the longest value that is cached, in bytes. A topic has at most 249 characters.
const maxRecent = 4 * maxTopic

// newRecentTopics returns an empty cache for a template.
func newRecentTopics(t *boundTemplate) recentTopics {
	r := recentTopics{column: -1}
	for i := range t.parts {
		switch c := t.parts[i].column; {
		case c < 0: // a literal
		case r.column >= 0, len(t.parts[i].columns()) > 1: // a second column, in another part or as a fallback
			return recentTopics{column: -1}
		default:
			r.column = c
		}
	}
	return r
}

// slot returns the slot for a row's topic, or nil if it cannot be cached.
func (r *recentTopics) slot(cells []event.Cell) *recentTopic {
	if r.column < 0 {
		return nil
	}
	c := &cells[r.column]
	if n := len(c.Raw); c.State == event.CellValue && n > 0 && n <= maxRecent {
		// A cheap hash is enough, because the caller compares the bytes. A collision only costs rendering the topic again.
		return &r.slots[(n+7*int(c.Raw[n-1]))%len(r.slots)]
	}
	return nil
}
