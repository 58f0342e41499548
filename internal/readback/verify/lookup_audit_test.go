package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
)

func TestARowThatTheAuditNamesIsNotLookedForInOldRecords(t *testing.T) {
	t.Parallel()
	const late = sceneRows - 10 // of topic a
	for name, c := range map[string]struct {
		scene func(*scene)
		run   func(*run)
		want  Status
		whole bool
	}{
		"absent":              {want: Missing},
		"old records expired": {scene: func(s *scene) { s.expired = 10 }, want: Missing},
		"repaired":            {scene: func(s *scene) { s.repair(late) }, want: Delivered},
		"repaired, in an eastern zone": {scene: func(s *scene) {
			s.repair(late)
			s.shiftZone(9 * time.Hour)
		}, want: Delivered},

		"compacted":     {scene: func(s *scene) { s.compacted = true }, want: Missing, whole: true},
		"no id":         {scene: func(s *scene) { s.headers = "none" }, want: Missing, whole: true},
		"no time":       {scene: func(s *scene) { s.rows[late].at = time.Time{} }, want: Missing, whole: true},
		"too many ids":  {run: func(r *run) { r.request.Loss.Rows[0].Wide = true }, want: Missing, whole: true},
		"verify --loss": {run: func(r *run) { r.request.Loss = nil }, want: Missing, whole: true},
		"beside a purge": {
			run: func(r *run) { r.losses = append(r.losses, loss.Loss{Reason: loss.Purged}) }, want: Missing, whole: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			named := loss.Loss{
				Reason: loss.Audit, From: s.rows[late].at, To: time.Now(),
				Rows: []loss.Rows{{Table: "shop.outbox_0", IDs: loss.NewIDs(s.rows[late].id)}},
			}
			s.lose(late)
			if c.scene != nil {
				c.scene(s)
			}
			s.publish()

			q := RequestForLoss(named)
			q.Since = time.Time{} // the scene selects the row
			r := s.newRun(q, late)
			r.losses = loss.List{named}
			if c.run != nil {
				c.run(r)
			}

			if got := s.lookUp(r); len(got) != 1 || got[0].Status != c.want {
				t.Errorf("got %q, want %s", statusesOf(got), c.want)
			}
			if n := recordsRead(r, "a"); (n > sceneRows/20) != c.whole {
				t.Errorf("read %d of %d records", n, sceneRows/2)
			}
		})
	}
}
