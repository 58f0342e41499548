package kafka

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
)

// Probe reports why a publisher with these options could not write to the topics, or nil. It logs in, checks the
// write permission and connects to the topics' leaders, or to any advertised broker if none is known. It changes
// nothing in the cluster and needs no callbacks. A missing topic is not an error. It blocks for the network.
func Probe(ctx context.Context, o Options, topics []string) error {
	s, err := o.clientSettings()
	if err != nil {
		return err
	}
	meta, err := s.metadata(ctx, s.inspectionRequest(topics))
	if err != nil {
		return err
	}
	leaders := map[int32]bool{}
	for _, t := range meta.Topics {
		if slices.Contains(topics, t.Name) && inspectTopic(t.Name, t).Write == PermissionDenied {
			return problem.Wrap(fmt.Errorf("topic %s is not writable by this user", t.Name),
				s.conn.Commands(s.Brokers).AllowSteps(t.Name, admin.Write)...)
		}
		for _, p := range t.Partitions {
			if p.Leader >= 0 {
				leaders[p.Leader] = true
			}
		}
	}

	var addrs []string
	for _, b := range meta.Brokers {
		if leaders[b.ID()] || len(leaders) == 0 {
			addrs = append(addrs, b.Addr())
		}
	}
	for _, addr := range conn.ResponsiveFirst(addrs) {
		var l *conn.Link
		if l, err = conn.Dial(ctx, &s.conn, addr, controlReadTimeout, nil); err == nil {
			l.Close()
		}
		leaderFailed, anySuffices := err != nil && len(leaders) > 0, err == nil && len(leaders) == 0
		if leaderFailed || anySuffices {
			break
		}
	}
	return err
}
