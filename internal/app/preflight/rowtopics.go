package preflight

import (
	"context"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/rowtopics"
	"outbox-relay/router"
)

// unusedTopics returns those of the topics that only a topic column matches, and that no recent row has in it. A table
// that is empty or cannot be read rules nothing out.
func (p *plan) unusedTopics(ctx context.Context, topics []string) []string {
	unused := slices.Clone(topics)
	for _, u := range p.topics() {
		if len(unused) == 0 {
			break
		}

		mayUse := u.Matches
		cheap := !u.Table.IsPattern() && !strings.Contains(u.Template, "->") // a standby repeats this check
		if prefixOf(u) == "" && cheap {                                      // so it matches the topics of other teams too
			if recent, err := p.recentTopics(ctx, u); err == nil && len(recent) > 0 {
				mayUse = func(topic string) bool { return slices.Contains(recent, topic) }
			}
		}
		unused = slices.DeleteFunc(unused, mayUse)
	}
	return unused
}

// recentTopics returns the topics of the newest rows in a rule's tables.
func (p *plan) recentTopics(ctx context.Context, u router.TopicUse) ([]string, error) {
	return rowtopics.Recent(ctx, mysqlconn.NewRotation(p.Login, p.Addresses), p.Rules, u)
}
