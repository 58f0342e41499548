package takeover

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/adopt/watch"
)

func TestEachRecordGoesToTheRowThatFitsBest(t *testing.T) {
	type fit struct{ differences, affinity int }
	for name, c := range map[string]struct {
		rows [][2]fit // how the rows a, b and c fit two records
		want string   // the row of each record
	}{
		"one row":                {[][2]fit{{}}, "aa"},
		"equal rows":             {[][2]fit{{}, {}}, "ab"},
		"more rows than records": {[][2]fit{{}, {}, {}}, "ab"},
		"equal rows that differ": {[][2]fit{{{1, 0}, {1, 0}}, {{1, 0}, {1, 0}}}, "ab"},
		"a worse row":            {[][2]fit{{}, {{1, 0}, {1, 0}}}, "aa"},
		"a better row":           {[][2]fit{{{1, 0}, {1, 0}}, {}}, "bb"},
		"each has its own":       {[][2]fit{{{1, 0}, {}}, {{}, {1, 0}}}, "ba"},
		"a closer key":           {[][2]fit{{{1, 0}, {1, 0}}, {{1, 5}, {1, 0}}}, "ba"},
	} {
		records := &watch.Recent{Records: []*sarama.ConsumerMessage{{Offset: 0}, {Offset: 1}}}
		pairs := comparison{Records: records, best: make([]*pair, 2)}
		for i, fits := range c.rows {
			row := "abc"[i : i+1]
			pairs.offer(row, []int{0, 1}, func() []source { return nil }, func(old *sarama.ConsumerMessage) *pair {
				f := fits[old.Offset]
				return &pair{row: row, old: old, differences: make([]difference, f.differences), affinity: f.affinity}
			})
		}

		if got := pairs.best[0].row + pairs.best[1].row; got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
