package relay

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/agnivade/levenshtein"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowid"
)

// A topic often stalls because the application has written a wrong name, such as "oder" for "order". The operator must
// then find the rows, and decide whether the name is a typo. This file adds the facts for both to the stall's problem.
// Its methods run after problem.List, so they affect neither the problem's id nor the merging of problems.

const (
	// maxTypoDistance is how many edits a similar name may be away. Two swapped letters count as two edits.
	maxTypoDistance = 2
	// maxSimilarTopicSearches limits the work of one Status call, because thousands of topics can be stalled and each
	// search compares up to a thousand names.
	maxSimilarTopicSearches = 10
)

// addOldestRow adds the oldest row that waits for the topic of p. If the row has an id, it also adds the command that
// shows the row. The problem itself contains no other value of the row.
func (c *problemCollector) addOldestRow(p *problem.Problem) {
	row := c.waitingTopics[p.Topic].OldestRow
	if row.Table == "" {
		return
	}

	// The effect names the topic, because p may stand for several topics.
	p.Rows.Table = row.Table
	oldest := "the oldest row for topic " + p.Topic
	if row.ID == "" {
		p.Effects = append(slices.Clip(p.Effects), oldest+" is in table "+row.Table)
		return
	}

	// trace takes a binary id as a UUID or in hex. A command line cannot contain a zero byte.
	id := row.ID
	if !utf8.ValidString(id) || strings.ContainsRune(id, 0) {
		id = rowid.BytesText([]byte(id))
	}
	p.Rows.FirstIDs = []string{id}
	p.Effects = append(slices.Clip(p.Effects), fmt.Sprintf("%s is row %s of table %s", oldest, quote.Shell(id), row.Table))

	// An id that begins with a hyphen must follow "--", and therefore also the flags that withFlags appends.
	table := " --table " + quote.Shell(row.Table)
	command := c.opts.withFlags("outbox-relay trace " + quote.Shell(id) + table)
	if strings.HasPrefix(id, "-") {
		command = c.opts.withFlags("outbox-relay trace"+table) + " -- " + quote.Shell(id)
	}

	// The steps that make the topic work stay first. The operator should see the row before changing or discarding it.
	at := slices.IndexFunc(p.Steps, func(s problem.Step) bool { return s.Kind != problem.Fix })
	if at < 0 {
		at = len(p.Steps)
	}
	step := problem.Run(problem.Find, "to see the oldest waiting row, run", command)
	p.Steps = slices.Insert(slices.Clone(p.Steps), at, step)
}

// addSimilarTopic mentions the written topic whose name is closest to the topic of p, if that topic may be misspelled.
// It leaves the steps as they are, because a similar name proves nothing: orders.v2 is no typo of orders.v1.
func (c *problemCollector) addSimilarTopic(p *problem.Problem) {
	// Denied means that the topic itself is the cause of the stall, and not a broker.
	t := c.waitingTopics[p.Topic]
	if !t.Denied || t.Accepted {
		return
	}

	// Sorting makes the choice among equally similar names the same in every status.
	written := slices.Sorted(slices.Values(c.opts.Target.Cluster.Names()))
	if slices.Contains(written, p.Topic) { // an earlier session has written to the topic
		return
	}

	closest, least := "", maxTypoDistance+1
	for _, name := range written {
		if d := levenshtein.ComputeDistance(strings.ToLower(name), strings.ToLower(p.Topic)); d < least {
			closest, least = name, d
		}
	}
	if closest != "" {
		p.Effects = append(slices.Clip(p.Effects), "the relay has written to a topic with a similar name, "+closest)
	}
}
