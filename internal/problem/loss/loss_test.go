package loss_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func TestOnlySimilarLossesMerge(t *testing.T) {
	first := loss.Loss{Reason: loss.Purged, Detail: "purged", From: noon.Add(-time.Hour), Tables: []string{"a.t"}}
	list := loss.List{}.Add(first, noon)
	if again := list.Add(first, noon); !again.Equal(list) || again[0].Detail != "purged" {
		t.Errorf("the same loss again makes %+v of %+v", again, list)
	}
	grown := list.Add(loss.Loss{Reason: loss.Purged, Detail: "more", From: noon, Tables: []string{"b.t"}},
		noon.Add(time.Minute))
	want := "purged (and similar events); rows of a.t, b.t committed from 2026-03-01T11:00:00Z to " +
		"2026-03-01T12:01:00Z may be missing from Kafka"
	if len(grown) != 1 || grown[0].String() != want || grown.Has(list[0].ID) {
		t.Errorf("a loss that follows at once makes %v", grown)
	}
	if got := grown[0].VerifyCommand(); got != "outbox-relay verify --since 2026-03-01T11:00:00Z" {
		t.Errorf("the command is %s", got)
	}
	later := noon.Add(time.Hour)
	apart := list.Add(loss.Loss{Reason: loss.Purged, From: later}, later).Add(loss.Loss{Reason: loss.Skipped}, noon)
	if len(apart) != 3 || !apart.Without(apart[1].ID).Without(apart[2].ID).Equal(list) {
		t.Errorf("a later loss and one of another reason make %v", apart)
	}
}

func TestAListIsBoundedAndCoversEveryLoss(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	var list loss.List
	var all []loss.Loss
	for range 500 {
		from := noon.Add(time.Duration(random.Int64N(int64(1000 * time.Hour))))
		l := loss.Loss{
			Reason: loss.Reasons[random.IntN(len(loss.Reasons))], Detail: strings.Repeat("é", random.IntN(1000)),
			From: from, To: from.Add(time.Duration(random.Int64N(int64(time.Hour)))),
			Topics: []string{fmt.Sprint("topic", random.IntN(100))},
		}
		list, all = list.Add(l, noon), append(all, l)
	}
	if size := len(fmt.Sprint(list)); len(list) > 16 || size > 16<<10 {
		t.Errorf("%d losses take %d bytes", len(list), size)
	}
	for _, l := range all {
		if !slices.ContainsFunc(list, func(c loss.Loss) bool {
			return c.Reason == l.Reason && !c.From.After(l.From) && !c.To.Before(l.To) &&
				(c.Topics == nil || slices.Contains(c.Topics, l.Topics[0]))
		}) {
			t.Fatalf("nothing covers %v", l)
		}
	}
}
