package problem

import (
	"fmt"
	"slices"

	"outbox-relay/internal/support/quote"
)

// An application that writes an id into the column for the topic stalls one topic for each row. Each of those topics is
// a problem with its own id and commands, which scripts need. A person needs to read the cause only once, so the text
// of `status`, the page and `fix` shows such topics as one group.

// maxUngrouped is how many topics can be stalled for one reason and still be shown one by one. So few topics are
// probably separate mistakes.
const maxUngrouped = 5

// rerouteAll is the step that publishes the rows of any number of wrongly named topics.
var rerouteAll = Do(`if the names are wrong, for example because they contain ids, add a rule whose "when" condition ` +
	"selects all these rows and whose topic exists, and reload with SIGHUP; the other topics then get duplicates").
	Restarting()

// Groups returns the problems of list in their order, each in a group of its own. The exception is many topics that are
// stalled for the same reason. They form one group, in the place of the first.
func Groups(list []Problem) (groups [][]Problem) {
	stalls := map[string][]Problem{} // by reason
	for _, p := range list {
		if p.isTopicStall() {
			stalls[p.Reason] = append(stalls[p.Reason], p)
		}
	}

	for i, p := range list {
		if alike := stalls[p.Reason]; !p.isTopicStall() || len(alike) <= maxUngrouped {
			groups = append(groups, list[i:i+1])
		} else if p.ID == alike[0].ID {
			groups = append(groups, alike)
		}
	}
	return groups
}

func (p Problem) isTopicStall() bool { return p.Code == TopicStalled && p.Topic != "" }

// Summaries returns the list that people are shown, with the Summary of each of the Groups.
func Summaries(list []Problem) (shown []Problem) {
	for _, group := range Groups(list) {
		shown = append(shown, Summary(group))
	}
	return shown
}

// Summary returns one problem that stands for a group. It counts the topics and their rows. The first topic serves as
// the example, and lends the summary its id and one command.
func Summary(group []Problem) Problem {
	p := group[0]
	if len(group) == 1 {
		return p
	}

	topics, rows := make([]string, len(group)), int64(0)
	for i, one := range group {
		topics[i], rows = one.Topic, rows+one.Rows.Count
	}
	p.What = fmt.Sprintf("%s are stalled for the same reason: %s. The first is %s",
		quote.Count(len(group), "topic"), quote.List(topics, 3), p.What)

	// The first effect counts the rows of the first topic only.
	if p.Rows.Count > 0 && len(p.Effects) > 0 {
		waiting := "at least " + quote.Counted(rows, "row is", "rows are") + " waiting for these topics"
		p.Effects = slices.Concat([]string{waiting}, p.Effects[1:])
	}
	p.Rows.Count = rows

	p.Steps = p.groupSteps()
	return p
}

// groupSteps returns the steps for all topics that are stalled like p. A step without a command applies to all of them.
// A command names one topic, so only the first is kept, and its text says so.
func (p Problem) groupSteps() (steps Steps) {
	// The relay offers to discard rows only if the topic itself is the cause, and a restart would lose no rows.
	if p.Steps.Has(GiveUp) {
		steps = append(steps, rerouteAll)
		if p.Reason == "missing" {
			steps = append(steps,
				Do("if the names are correct, set kafka.create_topics.enabled to true, and restart").Restarting())
		}
	}

	hasCommand := false
	for _, step := range p.Steps.Shown() {
		if step.Command == "" {
			steps = append(steps, step)
		} else if !hasCommand {
			step.Text = "for topic " + p.Topic + " alone: " + step.Text
			steps, hasCommand = append(steps, step), true
		}
	}
	return append(steps, Step{Kind: Find, Text: "the JSON of the status has the id and all commands of each topic"})
}
