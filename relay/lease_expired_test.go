package relay_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

// lapsed is a lease that was last renewed at a fixed time.
type lapsed struct {
	*scriptedLease
	renewed time.Time
}

func (l lapsed) Lapse() (renewed, ended time.Time) { return l.renewed, l.renewed.Add(8 * time.Second) }

func TestAnInstanceWithoutItsLeaseSaysThatAStandbyMayHaveTakenOver(t *testing.T) {
	for name, shared := range map[string]bool{"a shared store": true, "a file, which no standby can open": false} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				renewed := time.Now()
				g.options.Lease, g.options.Standby.SharedStore = lapsed{g.lease, renewed}, shared
				g.start()
				if st := g.relay.Status(); !st.LeaseExpiredAt.IsZero() {
					t.Errorf("a lease that is held has expired at %v", st.LeaseExpiredAt)
				}

				after(8 * time.Second)
				g.lease.set(func(s *lease.State) { s.Held, s.Err = false, errors.New("no response") })
				after(time.Minute)
				st := g.relay.Status()
				if st.Role != status.RoleActive || st.LeaseExpiredAt.IsZero() == shared || len(st.Problems) != 1 {
					t.Fatalf("the status is %+v", st)
				}
				p := st.Problems[0]
				mentionsStandby := strings.Contains(strings.Join(p.Effects, " "), "standby")
				if p.Code != problem.MySQLUnavailable || !p.Since.Equal(renewed) || mentionsStandby != shared {
					t.Errorf("the problem is %+v", p)
				}

				g.source.status.Store(&binlog.Status{Address: "db:3306", Since: renewed.Add(15 * time.Second)})
				if reason := g.relay.Status().Reason; !strings.Contains(reason, renewed.UTC().Format(time.RFC3339)) {
					t.Errorf("the reason has another time than the problem: %s", reason)
				}
				g.mustStop()
			})
		})
	}
}

func TestATakeoverNamesThePreviousInstanceAndItsLastSave(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		log := new(bytes.Buffer)
		g.options.Logger, g.lease.give = slog.New(slog.NewTextHandler(log, nil)), false
		g.place.stored = &checkpoint.Checkpoint{
			Name: "orders", GTIDSet: set(t, uuid+":1-10"), Tables: g.options.Tables, Instance: "host-a/7", Time: time.Now(),
		}
		g.lease.loseToOther()
		g.start()
		after(12 * time.Second)
		g.lease.win()
		after(time.Second)
		g.mustStop()

		if want := `previous=host-a/7 last_saved=2000-01-01T00:00:00Z ago="12 s"`; !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, log)
		}
	})
}

func TestACheckpointInKafkaGetsNoAdviceAboutBackups(t *testing.T) {
	for inKafka, want := range map[bool]string{true: "transaction coordinator", false: "backup"} {
		t.Run(want, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				g.options.Target.StoreInKafka = inKafka
				g.start()
				g.place.mu.Lock()
				g.place.fail = errors.New("timeout")
				g.place.mu.Unlock()
				g.source.foreign(t, 11, true)
				after(10 * time.Second)

				list := g.relay.Status().Problems
				if len(list) != 1 || list[0].Code != problem.CheckpointFailing || !strings.Contains(list[0].Steps.Line(), want) {
					t.Errorf("want a step about a %s, got %+v", want, list)
				}
				_, _ = g.stop() // the last save fails too
			})
		})
	}
}
