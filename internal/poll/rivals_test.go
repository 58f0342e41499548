package poll

import (
	"testing"
	"time"

	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/testkit/sandbox"
)

func TestWhichRivalSharesTheRows(t *testing.T) {
	t.Parallel()
	for r, want := range map[rival]bool{
		{}: false,
		{connection: "7", overlaps: true, sameDestination: true}:                 true,
		{connection: "7", overlaps: true, sameDestination: true, sameName: true}: false,
		{connection: "7", overlaps: true}:                                        false,
		{connection: "7", sameDestination: true}:                                 false,
	} {
		if got := r.sharesRows(); got != want {
			t.Errorf("%+v: got %t, want %t", r, got, want)
		}
	}
}

func TestCheckWarnsForAsLongAsTwoRelaysShareATable(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		names := []string{"first", "second"}
		for stays := range names {
			f := newFixture(t, m, leased)
			var pollers []*Poller
			for _, f.o.Name = range names {
				p, _ := f.start()
				f.publishes(p, "")
				pollers = append(pollers, p)
			}
			for _, f.o.Name = range names {
				if got := f.finding("pollers").State; got != checks.Warning {
					t.Errorf("while both poll, the check of the %s relay says %q", f.o.Name, got)
				}
			}

			pollers[1-stays].Close()
			p := pollers[stays]
			f.o.Name = names[stays]
			f.until(func() bool {
				p.tables[0].rivalsCheckedAt = time.Time{}
				f.must(p.checkForMissedRows(f.ctx, p.tables[0]))
				return f.finding("pollers").State == ""
			})
			p.Close()
		}
	})
}
