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
		"the first pass":        {time.Minute, 61 * s, 75 * s},
		"the longest wait":      {time.Minute, 120 * s, 150 * s},
		"late":                  {time.Minute, 80 * s, 82*s + s/2},
		"due before a restart":  {time.Minute, -5 * s, -5 * s},
		"a long delay":          {time.Hour, 3601 * s, 3615 * s},
		"a delay without slack": {time.Nanosecond, s, s},
	} {
		g := NewGroup(c.delay, "")
		if got := g.tick(g.began.Add(c.due)).Sub(g.began); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestAuditsFallInStepFromAnyStart(t *testing.T) {
	t.Parallel()
	const delay, period, work = time.Minute, 75 * time.Second, 3 * time.Second
	g := NewGroup(delay, "")
	for start := time.Duration(0); start < period; start += time.Second {
		look := g.began.Add(start)
		for range 8 {
			due := look.Add(work + delay)
			if look = g.tick(due); look.Before(due) || look.Sub(due) > delay/2 {
				t.Fatalf("a pass waits %v", look.Sub(due))
			}
		}
		if late := look.Sub(g.began) % period; late != 0 {
			t.Errorf("after a start at %v, the look is %v after the others", start, late)
		}
	}
}

func TestOnlyTheFirstLookIsSharedAndOnlyAfterTheDelay(t *testing.T) {
	t.Parallel()
	g := NewGroup(time.Minute, "")
	for _, behind := range []bool{false, true} {
		p := &pass{Auditor: &Auditor{o: &Options{Delay: time.Minute, Group: g}}, began: time.Now(), behind: behind}
		looks := append(p.quickLooks(nil), p.firstLook(nil))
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
