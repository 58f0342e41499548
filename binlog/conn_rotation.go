package binlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
)

// Tour is the address rotation of a reader. It goes through the servers of an address list in order, round after round.
// A host name is resolved once per round, and each of its IP addresses counts as a server. A Tour is not safe for
// concurrent use.
type Tour struct {
	mysqlconn.Rotation

	refusal   *SourceError // this round's first permanent error of a writable server
	refusedAt time.Time    // since when every round has ended with a refusal
}

// refusalPatience is how long a writable server's permanent error is withheld while other servers may recover.
const refusalPatience = 5 * time.Second

// NewTour returns a Tour of the addresses, each of which replaces login.Address in turn.
func NewTour(login mysqlconn.Login, addresses []string) *Tour {
	return &Tour{Rotation: *mysqlconn.NewRotation(login, addresses)}
}

// Next returns the login for the next server. At the start of a round it may block up to 2 s for each host name.
func (t *Tour) Next(ctx context.Context) mysqlconn.Login {
	if fresh, _ := t.Fresh(); fresh {
		t.refusal = nil
	}
	return t.Rotation.Next(ctx)
}

// Restart returns to the first address.
func (t *Tour) Restart() {
	t.Rotation.Restart()
	t.refusedAt = time.Time{}
}

// Worked records that the server that Next last returned is usable.
func (t *Tour) Worked() {
	t.Rotation.Worked()
	t.refusal, t.refusedAt = nil, time.Time{}
}

// Failed records why the server that Next last returned is unusable, and whether that is permanent. At the end of a
// round with only permanent errors it returns the first of them. If a writable server keeps failing permanently while
// others may yet recover, it returns that error as a *SourceError with Unconfirmed. Otherwise it returns nil.
func (t *Tour) Failed(err error, permanent bool) error {
	if e, ok := errors.AsType[*SourceError](err); ok && e.writable && t.refusal == nil {
		t.refusal = e
	}
	if err := t.Rotation.Failed(err, permanent); err != nil {
		return err
	}
	if roundEnded, _ := t.Fresh(); roundEnded {
		return t.unconfirmed()
	}
	return nil
}

// unconfirmed ends a round that had a transient error. Such a round normally causes no halt, because the server that is
// down may be the right one. But a former primary may be gone for good, and would then hide the writable server's
// permanent error forever. So that error is returned after refusalPatience.
func (t *Tour) unconfirmed() error {
	transient := t.Transient()
	switch {
	case t.refusal == nil || transient == nil:
		t.refusedAt = time.Time{}
	case t.refusedAt.IsZero():
		t.refusedAt = time.Now()
	case time.Since(t.refusedAt) >= refusalPatience:
		e := *t.refusal
		e.Retry, e.Unconfirmed = true, true

		otherwise := e.Advice()
		if e.Reason == ReasonPurged {
			otherwise = slices.Concat(
				problem.Hint("remove that address from source.address and restart, because the relay takes no snapshot while "+
					"that address is listed"),
				otherwise.After("if the relay halts again, "))
		}
		first := fmt.Sprintf("wait if another address will recover (%v)", transient)
		if replica, ok := errors.AsType[*notPrimaryError](transient); ok && e.Reason == ReasonPurged {
			first = "if the read-only server at " + replica.address +
				" still has the binlogs, set source.read_from to any and restart; undo that change once the relay has caught up"
		}
		_ = e.advise(problem.Hint(first), otherwise.After("otherwise "))
		return &e
	}
	return nil
}
