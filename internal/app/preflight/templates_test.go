package preflight

import (
	"errors"
	"testing"

	"outbox-relay/internal/problem/checks"
	"outbox-relay/router"
)

func TestTopicsThatCannotBeListedLeaveTheACLsUnknown(t *testing.T) {
	t.Parallel()
	k := cluster{askerErr: errors.New("EOF")}
	k.patterns(t.Context(), []router.TopicUse{{Template: "to.{type}"}}, nil, nil)

	if len(k.items) != 1 || k.items[0].State != Unknown || k.items[0].ID.Name != checks.ACLs {
		t.Errorf("got %+v", k.items)
	}
}
