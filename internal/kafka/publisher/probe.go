package publisher

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
)

// Probe reports why the user of these options may not write to the topics, or nil. It uses a connection of watch,
// whose last Poll must have found no failure, and does not test whether the topics' leaders can be reached. It changes
// nothing in the cluster and needs no callbacks. A missing topic is not an error. It blocks for the network.
func Probe(ctx context.Context, o Options, watch *conn.Watch, topics []string) error {
	s, err := o.clientSettings()
	if err != nil {
		return err
	}
	meta, err := watch.Metadata(ctx, s.inspectionRequest(topics))
	if err != nil {
		return err
	}
	for _, t := range meta.Topics {
		if slices.Contains(topics, t.Name) && inspectTopic(t.Name, t).Write == PermissionDenied {
			return problem.Wrap(fmt.Errorf("topic %s is not writable by this user", t.Name),
				s.conn.Commands(s.Brokers).AllowSteps(t.Name, admin.Write)...)
		}
	}
	return nil
}
