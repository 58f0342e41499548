package audit

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
)

// The audit warns about "unknown" rows, which are rows that it could not check. An operator can dismiss that warning
// directly (DismissUnknown), or dismiss a possible loss that is the cause of the unknown rows (LossDismissed).
// Relay.Dismiss calls both methods on the Auditor.
//
// The audit runs behind the relay, and checks one period in each pass, so it may reach the affected rows only after the
// dismissal. A dismissal is therefore stored as a period. For example, a binlog is purged at 10:00, and the operator
// dismisses that loss at 10:05. If the audit then finds unknown rows in a pass that covers 10:00 to 10:02, it does not
// ask the operator about them again.

// dismissal is a period whose unknown rows are not reported, because an operator has already dealt with them.
type dismissal struct {
	From time.Time `json:"from,omitzero"` // zero if the period has no lower bound
	At   time.Time `json:"at"`            // when the operator dismissed the rows, which is the end of the period
}

// unlessAudited returns d, or nil if the audit's progress (through) is past the end of d, so that the checkpoint no
// longer needs to store d. d may be nil.
func (d *dismissal) unlessAudited(through time.Time) *dismissal {
	if d == nil || through.After(d.At) {
		return nil
	}
	return d
}

// unknownRowReasons are the kinds of possible loss that can also cause the audit to report rows as unknown.
var unknownRowReasons = []loss.Reason{
	loss.Purged, loss.Skipped, loss.BinlogReset, loss.OtherServer, loss.KafkaTruncated, loss.KafkaCluster, loss.Unaudited,
}

// id returns the id by which an operator dismisses the warning. The id changes when more rows become unknown, so an
// operator cannot dismiss rows that were added after they read the status.
func (u unknownRows) id() string {
	sum := sha256.Sum256(fmt.Append(nil, "unknown ", u.From.Unix(), u.Rows))
	return fmt.Sprintf("%x", sum[:4])
}

// unknownPeriodStart returns the earliest date that the unknown rows caused by a possible loss can have. Unknown rows
// are dated by the start of the period that their pass covers, which can be up to twice audit.delay before the loss.
// l.Since is the start of the loss, or the Unix epoch if the start is unknown.
func (a *Auditor) unknownPeriodStart(l loss.Loss) time.Time {
	return l.Since().Add(-2*a.opts.Delay - time.Second)
}

// lossCoversUnknown reports whether a possible loss explains the unknown rows. The loss must be of a kind that causes
// unknown rows, and the rows' period (from u.From) must not start before the loss could have affected it. A loss whose
// start is not known (l.From is zero) covers any period.
func (a *Auditor) lossCoversUnknown(l loss.Loss, u unknownRows) bool {
	return slices.Contains(unknownRowReasons, l.Reason) && (l.From.IsZero() || !u.From.Before(a.unknownPeriodStart(l)))
}

// reportableUnknown returns u, or the zero value if u was dismissed or is too old to show.
func (a *Auditor) reportableUnknown(u unknownRows, now time.Time) unknownRows {
	if a.isPeriodDismissed(u.From, u.At) {
		return unknownRows{}
	}
	return u.unlessExpired(now)
}

// isPeriodDismissed reports whether the whole period between from and to lies within the last dismissal.
func (a *Auditor) isPeriodDismissed(from, to time.Time) bool {
	d := a.dismissed.Load()
	return d != nil && !from.Before(d.From) && !to.After(d.At)
}

// dismissSince dismisses the period between from and now, and asks the relay to save a checkpoint.
func (a *Auditor) dismissSince(from time.Time) {
	a.withLock(func() {
		now := time.Now()

		// Only one dismissal is stored. If the previous one hides older rows, extend the new one so that they stay hidden.
		isAlreadyHidden := a.state.Unknown.Rows > 0 && a.reportableUnknown(a.state.Unknown, now).Rows == 0
		if isAlreadyHidden && a.state.Unknown.From.Before(from) {
			from = a.state.Unknown.From
		}

		a.dismissed.Store(&dismissal{from, now})
	})
	a.relay.Save()
}

// DismissUnknown dismisses the warning about unknown rows if the warning has the given id, and reports whether it did.
func (a *Auditor) DismissUnknown(id string) bool {
	a.mu.Lock()
	u := a.reportableUnknown(a.state.Unknown, time.Now())
	a.mu.Unlock()
	if u.Rows == 0 || u.id() != id {
		return false
	}

	a.dismissSince(u.From)
	return true
}

// LossDismissed is called when an operator dismisses the possible loss l. It also dismisses the unknown rows that l
// explains.
func (a *Auditor) LossDismissed(l loss.Loss) {
	switch {
	case !slices.Contains(unknownRowReasons, l.Reason):
	case l.From.IsZero():
		a.dismissSince(time.Time{})
	default:
		a.dismissSince(a.unknownPeriodStart(l))
	}
}
