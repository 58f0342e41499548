package audit

import (
	"reflect"
	"testing"
	"time"
)

func TestTheTickOfAPass(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, c := range map[string]struct{ delay, due, want time.Duration }{
		"the first pass":         {time.Minute, 61 * s, 75 * s},
		"in step":                {time.Minute, 138 * s, 150 * s},
		"late":                   {time.Minute, 155 * s, 225 * s},
		"due before a restart":   {time.Minute, -5 * s, -5 * s},
		"a long delay":           {10*time.Minute - 15*s, 586 * s, 600 * s},
		"late with a long delay": {10*time.Minute - 15*s, 601 * s, 675 * s},
		"a delay without slack":  {time.Nanosecond, s, s + 1},
	} {
		g := NewGroup(c.delay, "")
		if got := g.nextTick(g.began.Add(c.due)).Sub(g.began); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyTheFirstLookIsSharedAndOnlyAfterTheDelay(t *testing.T) {
	t.Parallel()
	g := NewGroup(time.Minute, "")
	for _, behind := range []bool{false, true} {
		p := &pass{Auditor: &Auditor{opts: &Options{Delay: time.Minute, Group: g}}, began: time.Now(), isCatchingUp: behind}
		looks := append(p.quickSearches(nil), p.firstSearch(nil))
		if want := g.share.Since(p.began.Add(time.Minute)); !reflect.DeepEqual(looks[0].Shared, want) {
			t.Errorf("behind %t: the first look uses %+v, want %+v", behind, looks[0].Shared, want)
		}
		for _, look := range looks[1:] {
			if look.Shared != nil {
				t.Errorf("behind %t: a later look is shared", behind)
			}
		}
	}
}
