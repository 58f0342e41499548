package backlog

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
)

func TestWhichUnreadableTopicsCountAsEmpty(t *testing.T) {
	t.Parallel()
	const denied = sarama.ErrTopicAuthorizationFailed
	for name, c := range map[string]struct {
		err       error
		hasPolicy bool
		added     string
		counted   int
		want      bool
	}{
		"only other relays use it":          {err: denied, want: true},
		"the relay has used another topic":  {err: denied, added: "other", want: true},
		"the relay has the policy":          {err: denied, hasPolicy: true},
		"a skip has written a dead letter":  {err: denied, added: "dead"},
		"a dead letter was counted earlier": {err: denied, counted: 1},
		"the group is denied":               {err: sarama.ErrGroupAuthorizationFailed},
		"the brokers are down":              {err: sarama.ErrOutOfBrokers},
	} {
		b := new(Backlog)
		if c.hasPolicy {
			acls := []admin.ACL{{Resource: admin.Group, Operations: []string{admin.Read}}}
			b.Commands.Needs = func() []admin.ACL { return acls }
		}
		if c.added != "" {
			b.Added(c.added)
		}
		if got := b.belongsToOthers("dead", pendingSummary{count: c.counted}, c.err); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
