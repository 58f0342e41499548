package relay

import (
	"fmt"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
)

type publishedElsewhere struct{ noGaps }

func (publishedElsewhere) Elsewhere() []string { return []string{"shop_2.o"} }

func TestTheFirstInsertIntoARetiredTableIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	const pattern, plain = 0, 1
	type insert struct {
		retired int
		schema  string
	}
	began := time.Unix(1_800_000_000, 0)

	for name, c := range map[string]struct {
		inserts         []insert
		losses, retired string
	}{
		"no insert":                 {nil, "[]", "[shop_%.o app.o]"},
		"a table":                   {[]insert{{plain, "app"}}, "[app.o]", "[shop_%.o]"},
		"a table of a pattern":      {[]insert{{pattern, "shop_1"}}, "[shop_%.o]", "[app.o]"},
		"a table of another source": {[]insert{{pattern, "shop_2"}}, "[]", "[shop_%.o app.o]"},
		"each is reported only once": {
			[]insert{{pattern, "shop_2"}, {plain, "app"}, {pattern, "shop_1"}, {plain, "app"}, {pattern, "shop_3"}},
			"[app.o shop_%.o]", "[]",
		},
	} {
		stored := &checkpoint.Checkpoint{
			Retired: []string{"shop_%.o", "app.o"}, Last: &checkpoint.Last{CommitMicros: began.UnixMicro()},
		}
		o := &Options{}
		o.Target.Gaps = publishedElsewhere{}

		var losses []string
		var tables *retiredTables
		tables = newRetiredTables(stored, nil, o, func(l loss.Loss) {
			losses = append(losses, l.Tables...)
			if !l.From.Equal(began) || !l.Open || len(tables.list())+len(losses) != 3 {
				t.Errorf("%s: the loss is %+v, while %v are retired", name, l, tables.list())
			}
		})
		hooks := tables.forSource()
		for _, i := range c.inserts {
			hooks[i.retired].Inserted(catalog.TableName{Schema: i.schema, Name: "o"})
		}

		if fmt.Sprint(losses) != c.losses || fmt.Sprint(tables.list()) != c.retired {
			t.Errorf("%s: the losses name %v, and %v are retired", name, losses, tables.list())
		}
		if fmt.Sprint(stored.Retired) != "[shop_%.o app.o]" {
			t.Errorf("%s: the stored checkpoint was changed to %v", name, stored.Retired)
		}
	}
}

func TestTheReaderIsToldWhichInsertsToReport(t *testing.T) {
	t.Parallel()
	stall := &checkpoint.Stalled{Through: new(gtid.Set)}
	stored := &checkpoint.Checkpoint{Retired: []string{"no name", "app.o"}}
	for stall, except := range map[*checkpoint.Stalled]*gtid.Set{nil: nil, stall: stall.Through} {
		hooks := newRetiredTables(stored, stall, nil, nil).forSource()
		if len(hooks) != 1 || hooks[0].Name != (catalog.TableName{Schema: "app", Name: "o"}) || hooks[0].Except != except {
			t.Errorf("with the stall %v, the reader gets %+v", stall, hooks)
		}
	}
}
