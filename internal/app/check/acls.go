package check

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

// MissingACLs returns the commands for the ACLs that the items have found missing, each once. It returns an error if
// the brokers could not be asked. If only the rows that name the topics could not be read, it returns the commands that
// are known together with the error.
func MissingACLs(items []preflight.Item) (commands []string, incomplete error) {
	cause := ""
	for _, item := range items {
		if kafkaFailed(item) {
			cause = item.Detail
		}

		asks := slices.Contains([]string{checks.Brokers, checks.Topics, checks.ACLs}, item.ID.Name)
		if item.ID.Part == checks.Kafka && asks && item.State != preflight.OK {
			return nil, fmt.Errorf("cannot ask Kafka which ACLs are missing: %s", cmp.Or(cause, item.Detail))
		}

		if item.ID.Is(checks.Kafka, checks.RowTopics) {
			incomplete = errors.New(item.Detail)
		}

		for _, command := range item.MissingACLs {
			if !slices.Contains(commands, command) {
				commands = append(commands, command)
			}
		}
	}
	return commands, incomplete
}
