package relay

import (
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// aloneSeries returns the value of each series of the counter.
func aloneSeries(t *testing.T, s *idleSession) (values []float64) {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.metrics.aloneRows)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, series := range family.GetMetric() {
			values = append(values, series.GetCounter().GetValue())
		}
	}
	return values
}

func TestRowsThatWereCommittedAloneAreCountedOnce(t *testing.T) {
	stalledThrough := func(last int64) func(*idleSession) {
		return func(s *idleSession) {
			s.stalls.held = hold.NewLedger(s.tracker, "", &checkpoint.Stalled{
				Through: readThrough(last), LatestMicros: 100, Waiting: []checkpoint.WaitingTopics{{Topics: []string{"orders"}}},
			})
			s.pump.decider = newRowDecider(s.session)
		}
	}
	haltedAfter := func(last int64) func(*idleSession) {
		return func(s *idleSession) { s.in.readBeforeHalt = readThrough(last) }
	}
	partlyPublished := func(s *idleSession) {
		s.in.partial = partialTransactions{{GTID: trialGTID.String(), Rows: 2, CommitMicros: 100}}
	}

	for name, c := range map[string]struct {
		alone   bool
		prepare func(*idleSession)
		want    float64
	}{
		"the transaction is alone":           {true, nil, 3},
		"it has another change":              {false, nil, 0},
		"two rows were published before":     {true, partlyPublished, 1},
		"it was read during a stall":         {true, stalledThrough(11), 0},
		"it follows the stall":               {true, stalledThrough(10), 3},
		"it was read before a halt":          {true, haltedAfter(11), 0},
		"it was not read before a halt came": {true, haltedAfter(10), 3},
	} {
		s, tx := newIdleSession(t), threeInserts(t)
		s.opts.Router, _ = router.New(router.Options{Rules: []router.Rule{
			{Table: "app.o", Preset: "none", Topic: "orders", Key: "{k}", Value: "v"},
		}})
		s.in.duplicates.opts, tx.Alone = s.opts, c.alone
		if c.prepare != nil {
			c.prepare(s)
		}

		s.pump.decider.beginTransaction(tx)
		if err := s.in.publishRows(t.Context(), tx); err != nil {
			t.Fatal(err)
		}
		if got := aloneSeries(t, s); !slices.Equal(got, []float64{c.want}) {
			t.Errorf("%s: counted %v rows, want %v", name, got, c.want)
		}
	}
}

// selectedRows stands for the batch of a snapshot.
type selectedRows struct{ RowBatch }

func TestSelectedRowsHaveNoCountOfRowsCommittedAlone(t *testing.T) {
	for name, from := range map[string]origin{"poll mode": {}, "a snapshot": {batch: selectedRows{}}} {
		s := newIdleSession(t)
		s.pump.from = from
		if err := s.pump.bind(t.Context(), (&rowTrial{words: []string{"sound"}}).row().Table); err != nil {
			t.Fatal(err)
		}
		if got := aloneSeries(t, s); len(got) > 0 {
			t.Errorf("%s exports the counts %v", name, got)
		}
	}
}
