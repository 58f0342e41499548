package loss

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

func TestEarlyDeletesStaySmallAndSeldomChange(t *testing.T) {
	start := time.Now()
	d := EarlyDeletes(nil).With("app.o", start)
	if !d.With("app.o", start.Add(time.Hour)).Equal(d) || d.With("app.o", start.Add(EarlyDeleteInterval)).Equal(d) {
		t.Error("a table is not noted once a day")
	}
	if !d.In("APP.o", start) || !d.In("", time.Time{}) || d.In("app.p", start) ||
		d.In("app.o", start.Add(earlyDeleteLifetime)) {
		t.Errorf("%v covers the wrong tables or times", d)
	}
	for i := range 3 * maxEarlyDeleteTables {
		d = d.With(fmt.Sprint("app.t", i), start)
	}
	if len(d) != maxEarlyDeleteTables+1 || !d.In("app.t299", start) {
		t.Errorf("%d entries stand for 301 tables", len(d))
	}
}

func TestAbsentNumbers(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 1000 {
		var spans []IDRange
		for range random.IntN(6) {
			first := random.Uint64N(20)
			spans = append(spans, IDRange{first, first + random.Uint64N(4)})
		}
		set, of := NewIDRanges(spans), IDRange{random.Uint64N(20), random.Uint64N(25)}
		absent := set.Absent(of)
		for n := range uint64(30) {
			id := fmt.Sprint(n)
			if want := n >= of.First && n <= of.Last && !set.Has(id); absent.Has(id) != want {
				t.Fatalf("%v lacks %v of %v", set, absent, of)
			}
		}
	}
}
