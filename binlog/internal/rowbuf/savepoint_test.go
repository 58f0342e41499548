package rowbuf

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"outbox-relay/binlog/event"
)

func TestRollbackCutsPagesAndSpool(t *testing.T) {
	t.Parallel()
	random, table := rand.New(rand.NewPCG(1, 1)), &event.Table{}
	l := &Log{mem: &Memory{Limit: 4 * pageSize}, spool: &Spool{Dir: t.TempDir(), Limit: 1 << 30}}
	for range 30 {
		var want [][]byte
		for step := range 40 {
			l.SetSavepoint(uint64(len(want)+1), false)
			want = append(want, bytes.Repeat([]byte{byte(step)}, random.IntN(pageSize+9000)>>random.IntN(3)))
			err := l.Add(table, 0, want[len(want)-1])
			if err == nil && random.IntN(8) == 0 {
				want = want[:random.IntN(len(want))]
				_, err = l.RollBackTo(uint64(len(want) + 1))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		r, e := Cursor{log: l}, Entry{}
		for i := range len(want) + 1 {
			if ok, err := r.Next(&e); err != nil || ok != (i < len(want)) || ok && !bytes.Equal(e.Body, want[i]) {
				t.Fatalf("entry %d of %d: %t, %v", i, len(want), ok, err)
			}
		}
		if l.Discard(); l.mem.Used != 0 || l.spool.Used != 0 {
			t.Fatalf("%d bytes of memory and %d of spool are still counted", l.mem.Used, l.spool.Used)
		}
	}
}
