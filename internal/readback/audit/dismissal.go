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

// ahead returns d while the passes have yet to get through its period, and otherwise nil. d may be nil.
func (d *dismissal) ahead(through time.Time) *dismissal {
	if d == nil || through.After(d.At) {
		return nil
	}
	return d
}

// explaining are the possible losses that also make rows unknown.
var explaining = []loss.Reason{
	loss.Purged, loss.Skipped, loss.BinlogReset, loss.OtherServer, loss.KafkaTruncated, loss.KafkaCluster, loss.Unaudited,
}

// id changes when u grows, so that nobody dismisses more than they have seen.
func (u unknown) id() string {
	sum := sha256.Sum256(fmt.Append(nil, "unknown ", u.From.Unix(), u.Rows))
	return fmt.Sprintf("%x", sum[:4])
}

// beginning allows for unknown rows being dated by their pass, which may have begun before the loss.
func (a *Auditor) beginning(l loss.Loss) time.Time { return l.Since().Add(-2*a.o.Delay - time.Second) }

// explains reports whether unknown rows are part of a possible loss.
func (a *Auditor) explains(l loss.Loss, u unknown) bool {
	return slices.Contains(explaining, l.Reason) && (l.From.IsZero() || !u.From.Before(a.beginning(l)))
}

// undismissed returns u, or nothing if it is too old to show or was dismissed.
func (a *Auditor) undismissed(u unknown, now time.Time) unknown {
	if a.dismissedPeriod(u.From, u.At) {
		return unknown{}
	}
	return u.current(now)
}

func (a *Auditor) dismissedPeriod(from, to time.Time) bool {
	d := a.dismissed.Load()
	return d != nil && !from.Before(d.From) && !to.After(d.At)
}

func (a *Auditor) dismiss(from time.Time) {
	a.update(func() {
		now := time.Now()
		isAlreadyHidden := a.state.Unknown.Rows > 0 && a.undismissed(a.state.Unknown, now).Rows == 0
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
	u := a.undismissed(a.state.Unknown, time.Now())
	a.mu.Unlock()
	if u.Rows == 0 || u.id() != id {
		return false
	}
	a.dismiss(u.From)
	return true
}

// LossDismissed ends the warning about the unknown rows that are part of l.
func (a *Auditor) LossDismissed(l loss.Loss) {
	switch {
	case !slices.Contains(explaining, l.Reason):
	case l.From.IsZero():
		a.dismiss(time.Time{})
	default:
		a.dismiss(a.beginning(l))
	}
}
