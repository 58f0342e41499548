package fix

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

// stalled returns a stall with a row for each letter of deployed. A skip lists two ids.
func stalled(letters string) func(*trial) {
	return func(w *trial) {
		w.world = deployed(letters)
		w.halts = nil
		w.stall = &status.Stall{Topics: []status.StalledTopic{{Topic: "oders", SkipCommand: "skip"}}}
		for _, r := range w.counted {
			w.waiting = append(w.waiting, r.ID)
		}
	}
}

func (w *world) CountStalled(ctx context.Context, _ string) (*permit.Count, error) {
	return w.CountPoisonRows(ctx)
}

func (w *world) SkipTopic(topic string, _ *permit.Permit) error {
	w.note("skip %s", topic)
	w.stall = nil
	w.listSkipped(w.waiting...)
	return nil
}

func (w *world) listSkipped(ids ...string) {
	for _, id := range ids {
		found := rowlist.Entry{Table: "app.o", Reason: "topic_skipped", ID: id, Rows: 1}
		w.stored.Skipped = w.stored.Skipped.WithAtMost(2, []rowlist.Entry{found}, time.Now())
	}
}

func TestWhatEndsAStall(t *testing.T) {
	waiting := func(ids ...string) func(*trial) { return func(w *trial) { w.waiting = ids } }
	outage := func(w *trial) { w.stall.Topics[0].SkipCommand = "" }
	misspelledAgain := func(w *trial) { w.rows[0].NoTopic = true }
	inSnapshot := func(w *trial) { w.stored.Snapshot = checkpoint.NewSnapshot([]string{"app.o"}, time.Now()) }
	givenUp := closes("skip oders, dismiss, gave up")
	uncounted := outcome{did: "skip oders", says: "had not counted"}

	checkGuards(t, map[string]guardCase{
		"corrected":        {given{stalled("ccc")}, byID, closes("skip oders, publish 1, publish 2, publish 3, dismiss")},
		"not asked":        {given{stalled("c")}, bare, outcome{}},
		"a right topic":    {given{stalled("bb")}, byID, outcome{says: "none of the waiting rows has been corrected"}},
		"some are junk":    {given{stalled("cbb")}, byID, outcome{says: "2 waiting rows are not corrected"}},
		"one is deleted":   {given{stalled("cg")}, byID, outcome{says: "1 deleted"}},
		"all are deleted":  {given{stalled("gg")}, byID, outcome{says: "--only-topic oders --topic <topic>"}},
		"some are deleted": {given{stalled("bg")}, byID, outcome{says: "correct those that are still in their table"}},
		"junk":             {given{stalled("bgc")}, givingUp, closes("skip oders, publish 3, dismiss, gave up")},
		"none to give up":  {given{stalled("c")}, givingUp, closes("skip oders, publish 1, dismiss")},
		"an outage":        {given{stalled("b"), outage}, givingUp, outcome{}},
		"polling":          {given{stalled("c"), polling}, byID, outcome{}},
		"polled junk":      {given{stalled("b"), polling}, givingUp, givenUp},
		"more were polled": {given{stalled("b"), polling, waiting("1", "9")}, givingUp, uncounted},
		"polled earlier":   {given{stalled("b"), polling, skippedRowsOf("8")}, givingUp, uncounted},
		"a halt":           {given{stalled("c"), poisonHalt}, byID, outcome{says: "resolve the halt"}},
		"a read snapshot":  {given{stalled("c"), inSnapshot}, byID, outcome{}},
		"nothing counted":  {given{stalled("")}, givingUp, outcome{}},
		"misspelled again": {given{stalled("c"), misspelledAgain}, givingUp, outcome{says: "does not exist"}},
		"a refused correction": {
			given{stalled("cb"), unsent(verify.ErrNoTopic)}, givingUp, outcome{did: "skip oders", says: "Kafka rejects"},
		},
		"an earlier list":     {given{stalled("bb"), skippedIDs("1")}, givingUp, uncounted},
		"a later row":         {given{stalled("b"), waiting("1", "9")}, givingUp, uncounted},
		"another listed id":   {given{stalled("bb"), waiting("1", "9")}, givingUp, uncounted},
		"another unlisted id": {given{stalled("bbb"), waiting("1", "2", "9")}, givingUp, uncounted},
		"not all were read":   {given{stalled("bbbb"), waiting("1", "2", "3")}, givingUp, givenUp},
	})
}

func TestAStallThatChangesDuringItsFix(t *testing.T) {
	corrects := afterFirst("CountStalled", func(w *trial) {
		w.counted[0].State = permit.Corrected
		hasRow("1", verify.Missing)(w)
	})
	reuses := afterFirst("SkipTopic", func(w *trial) { w.rows[0] = relayed("1") })
	grows := afterFirst("Checkpoint", func(w *trial) { w.counted = append(w.counted, permit.Row{}) })
	sharesID := func(w *trial) { w.counted[1].ID, w.waiting = "1", []string{"1", "1", "9"} }
	listsLate := func(w *trial) { w.waiting = nil }
	stays := outcome{did: "skip oders"}

	checkGuards(t, map[string]guardCase{
		"a late correction": {given{stalled("b"), corrects}, givingUp, closes("skip oders, publish 1, dismiss")},
		"a reused id":       {given{stalled("c"), reuses}, byID, stays},
		"a shared id":       {given{stalled("gb"), sharesID}, givingUp, stays},
		"not yet listed":    {given{stalled("c"), unsent(verify.ErrNoTopic), listsLate}, byID, stays},
		"a new polled row":  {given{stalled("cb"), polling, grows}, givingUp, outcome{says: "more rows are now waiting"}},
	})
}

func TestPolledRowsCountAsDiscardedOnlyOnceDismissed(t *testing.T) {
	for name, c := range map[string]struct {
		dismissFails bool
		discarded    int64
	}{
		"dismissed":     {false, 2},
		"not dismissed": {true, 0},
	} {
		given{stalled("bb"), polling}.try(t, givingUp, func(ctx context.Context, job *Job) {
			st, _ := job.Relay.Status()
			if c.dismissFails {
				job.Relay = &unstored{world: job.Relay.(*trial).world}
			}
			pr := &problemRun{Job: job, status: st, problem: st.Problems[0]}

			err := pr.giveUpPolledStall(ctx)
			if (err != nil) != c.dismissFails || pr.discarded != c.discarded || pr.result.GaveUp == c.dismissFails {
				t.Errorf("%s: discarded %d, gave up: %t, error: %v", name, pr.discarded, pr.result.GaveUp, err)
			}
		})
	}
}

// crowdedRelay lists many stalled topics, of which the first recover after the first status.
type crowdedRelay struct {
	*world

	topics, recovering, statuses int
	results                      []Result
}

func (r *crowdedRelay) Status() (*status.Status, error) {
	var found []problem.Problem
	for i := min(r.statuses, 1) * r.recovering; i < r.topics; i++ {
		topic := fmt.Sprint("t", i)
		create := problem.Run(problem.Fix, "run", "create "+topic)
		found = append(found, problem.Problem{Code: problem.TopicStalled, Topic: topic, Steps: problem.Steps{create}})
	}
	r.statuses++
	return &status.Status{Role: status.RoleActive, Problems: problem.List("", found)}, nil
}

func (r *crowdedRelay) Report(result Result, _ error) error {
	r.results = append(r.results, result)
	return nil
}

func TestManyStalledTopicsAreShownOnceAndReportedEach(t *testing.T) {
	t.Parallel()
	for recovering, says := range map[int]string{0: "1000 topics are stalled", 400: "600 topics are stalled", 1000: ""} {
		r := &crowdedRelay{world: &world{}, topics: 1000, recovering: recovering}
		job := Job{Config: &r.config, Relay: r, Source: r, Operator: r}
		got, err := job.Run(t.Context())

		open, said := 1000-recovering, r.said.String()
		if err != nil || got.Remains != (open > 0) || r.statuses != 2 || len(r.results) != open {
			t.Errorf("%d open: %+v, %v, after %d statuses and with %d results", open, got, err, r.statuses, len(r.results))
		}
		if !strings.HasPrefix(said, says) || strings.Count(said, "\n") > 3 {
			t.Errorf("%d open: it said\n%s", open, said)
		}
		for i, result := range r.results {
			if want := fmt.Sprint("run: create t", recovering+i); result.Closed || result.Steps.Line() != want {
				t.Fatalf("result %d is %+v", i, result)
			}
		}
	}
}
