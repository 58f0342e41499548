package lease

import (
	"testing"
)

// During an upgrade, two releases compete for these locks. If their names differed, both would lead.
func TestPinnedLockNames(t *testing.T) {
	t.Parallel()
	o := Options{Name: "orders", Addresses: []string{"unused"}}
	if got, want := New(o).name, "outbox-relay/orders"; got != want {
		t.Errorf("the leader's lock is %v, want %v", got, want)
	}
	if got, want := newLock(o, standbyLock).name, "outbox-ready/orders"; got != want {
		t.Errorf("the standby's lock is %v, want %v", got, want)
	}

	var group Group
	first, second := newAnnouncer(nil, group.Add("orders-eu")).locksOf(group.Add("orders-us"))
	if got, want := first, "'outbox-leads/4a7d68611e058693a5f6055bb3b97a8a'"; got != want {
		t.Errorf("the first announcement is %v, want %v", got, want)
	}
	if got, want := second, "'outbox-rival/4a7d68611e058693a5f6055bb3b97a8a'"; got != want {
		t.Errorf("the second announcement is %v, want %v", got, want)
	}
}
