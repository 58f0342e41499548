package audit

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
)

// dismissal is a period whose rows an operator has settled. Their being unknown needs no second answer.
type dismissal struct {
	From time.Time `json:"from,omitzero"`
	At   time.Time `json:"at"`
}

// unlessAudited returns d while the passes have yet to get through its period, and otherwise nil. d may be nil.
func (d *dismissal) unlessAudited(through time.Time) *dismissal {
	if d == nil || through.After(d.At) {
		return nil
	}
	return d
}

// unknownRowReasons are the possible losses that also make rows unknown.
var unknownRowReasons = []loss.Reason{
	loss.Purged, loss.Skipped, loss.BinlogReset, loss.OtherServer, loss.KafkaTruncated, loss.KafkaCluster, loss.Unaudited,
}

// id changes when u grows, so that nobody dismisses more than they have seen.
func (u unknownRows) id() string {
	sum := sha256.Sum256(fmt.Append(nil, "unknown ", u.From.Unix(), u.Rows))
	return fmt.Sprintf("%x", sum[:4])
}

// unknownPeriodStart allows for unknown rows being dated by their pass, which may have begun before the loss.
func (a *Auditor) unknownPeriodStart(l loss.Loss) time.Time {
	return l.Since().Add(-2*a.opts.Delay - time.Second)
}

// lossCoversUnknown reports whether unknown rows are part of a possible loss.
func (a *Auditor) lossCoversUnknown(l loss.Loss, u unknownRows) bool {
	return slices.Contains(unknownRowReasons, l.Reason) && (l.From.IsZero() || !u.From.Before(a.unknownPeriodStart(l)))
}

// reportableUnknown returns u, or nothing if it is too old to show or was dismissed.
func (a *Auditor) reportableUnknown(u unknownRows, now time.Time) unknownRows {
	if a.isPeriodDismissed(u.From, u.At) {
		return unknownRows{}
	}
	return u.unlessExpired(now)
}

func (a *Auditor) isPeriodDismissed(from, to time.Time) bool {
	d := a.dismissed.Load()
	return d != nil && !from.Before(d.From) && !to.After(d.At)
}

func (a *Auditor) dismissSince(from time.Time) {
	a.withLock(func() {
		now := time.Now()
		isAlreadyHidden := a.state.Unknown.Rows > 0 && a.reportableUnknown(a.state.Unknown, now).Rows == 0
		if isAlreadyHidden && a.state.Unknown.From.Before(from) {
			from = a.state.Unknown.From // an earlier dismissal still holds
		}
		a.dismissed.Store(&dismissal{from, now})
	})
	a.relay.Save()
}

// DismissUnknown ends the warning about unknown rows if it has that id, and reports whether it had.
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

// LossDismissed ends the warning about the unknown rows that are part of l.
func (a *Auditor) LossDismissed(l loss.Loss) {
	switch {
	case !slices.Contains(unknownRowReasons, l.Reason):
	case l.From.IsZero():
		a.dismissSince(time.Time{})
	default:
		a.dismissSince(a.unknownPeriodStart(l))
	}
}
