package scaffold

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/naming"
)

const (
	payloadNames = "payload event_payload message_payload serialized_event"
	bodyWords    = "body content data json message value properties blob"
	neverWords   = "header headers metadata meta error errors exception"
	// Columns with these words usually describe the payload.
	aboutWords = "context trace traceparent type class format hash version size schema encoding id uuid key topic " +
		"status state name"

	longText     = 1000 // characters of a VARCHAR that is meant for documents
	leastCertain = 2    // a payload's least score, and its least lead over other columns
)

// payloadScore rates a column by its name, type and sampled values. 0 means that it is not the payload.
func (t *table) payloadScore(c *event.Column) (score int) {
	if !isDocument(c) || c.PrimaryKey || naming.HasWord(c.Name, neverWords) || c == t.findPrefixed(topicNames) {
		return 0
	}
	switch {
	case naming.HasWord(c.Name, aboutWords) && (c.IsJSON() || c.Type == event.ColumnBlob):
		return 1
	case naming.HasWord(c.Name, aboutWords):
		return 0
	case isNamed(c, payloadNames):
		score = 6
	case strings.Contains(naming.Fold(c.Name), "payload"):
		score = 4
	case naming.HasWord(c.Name, bodyWords):
		score = 2
	case isNamed(c, "event"):
		score = 1
	}
	switch {
	case c.IsJSON():
		score += 3
	case c.Type == event.ColumnBlob, c.Meta >= 4*longText:
		score += 2
	}
	starts, sampled := t.starts[c]
	switch {
	case !sampled:
	case starts == "": // empty in every row
		score = (score + 1) / 2
	case strings.Trim(starts, "{[") == "" && !c.IsJSON():
		score += 2
	}
	return score
}

// payloads returns the best candidate, followed by those that are nearly as good.
func (t *table) payloads() []*event.Column {
	all := t.all(func(c *event.Column) bool { return t.payloadScore(c) > 0 })
	slices.SortStableFunc(all, func(a, b *event.Column) int { return t.payloadScore(b) - t.payloadScore(a) })
	if len(all) == 0 {
		return nil
	}
	best := t.payloadScore(all[0])
	return slices.DeleteFunc(all, func(c *event.Column) bool { return best-t.payloadScore(c) >= leastCertain })
}

func (t *table) payload() *event.Column {
	if all := t.payloads(); len(all) > 0 {
		return all[0]
	}
	return nil
}

// doubtPayload asks the user to choose unless one column is clearly the payload.
func (t *table) doubtPayload() {
	switch all := t.payloads(); {
	case len(all) > 1:
		t.doubt(aboutValue, "the payload may be any of %s; the rule takes %s, so confirm or change that",
			names(all), all[0].Name)
	case t.payloadScore(all[0]) < leastCertain:
		t.doubt(aboutValue, "%s may not be the payload; confirm it, or choose among %s",
			all[0].Name, names(t.all(isDocument)))
	}
}
