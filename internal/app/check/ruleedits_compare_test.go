package check

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// settings are the keys of one rule.
type settings = map[string]any

// loadRule returns a configuration with one rule, whose table is shop.outbox unless the rule names another.
func loadRule(t *testing.T, source, rule settings) *config.Config {
	t.Helper()
	table := settings{"table": "shop.outbox"}
	maps.Copy(table, rule)
	text, err := json.Marshal(settings{
		"source": source, "tables": []settings{table}, "kafka": settings{"brokers": []string{"127.0.0.1:1"}},
	})
	sandbox.Require(t, err)

	file := filepath.Join(t.TempDir(), "outbox-relay.yaml")
	sandbox.Require(t, os.WriteFile(file, text, 0o600))
	cfg, err := config.Load(config.Options{File: file})
	sandbox.Require(t, err)
	return cfg
}

// comparisonOf prepares to compare two rules, for topics with six partitions.
func comparisonOf(t *testing.T, before, after settings) *editComparison {
	t.Helper()
	reader := func(rule settings) *outboxread.Reader {
		rules, err := router.New(setup.Routes(loadRule(t, settings{"address": "127.0.0.1:1", "user": "relay"}, rule)))
		sandbox.Require(t, err)
		return &outboxread.Reader{Router: rules}
	}
	return &editComparison{
		before: reader(before), after: reader(after), place: publisher.Options{}.PartitionOf,
		partitions: func(string) int32 { return 6 }, now: time.Unix(1_800_000_000, 0),
	}
}

const tenantColumn = 5

// sampleRow returns a row as testdata/rule_edits.yaml describes it. The row also has the integers shard, which is 2,
// and millis, which is 1000.
func sampleRow(n int) *outboxread.Row {
	id := fmt.Sprint(n)
	row := &outboxread.Row{ID: []byte(id), Position: []byte("snapshot:shop.outbox:" + id)}
	row.Table = &event.Table{Schema: "shop", Name: "outbox", HasNames: true, HasSigns: true}
	add := func(column event.Column, raw string) {
		row.Table.Columns = append(row.Table.Columns, column)
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(raw)})
	}

	for _, c := range [][2]string{
		{"id", id}, {"aggregate_type", "order"}, {"aggregate_id", id}, {"event_type", []string{"Paid", "Placed"}[n%2]},
		{"payload", `{"n":` + id + `}`}, {"tenant", "acme"},
	} {
		add(event.Column{Name: c[0], Type: event.ColumnBlob, Meta: 4, Collation: 255}, c[1])
	}
	add(event.Column{Name: "shard", Type: event.ColumnLong}, "\x02\x00\x00\x00")
	add(event.Column{Name: "millis", Type: event.ColumnLong}, "\xe8\x03\x00\x00")
	if n == 12 {
		row.Cells[tenantColumn] = event.Cell{State: event.CellNull}
	}
	return row
}

// described compares the rows, and returns the state and the text of each result.
func described(t *testing.T, c *editComparison, rows ...*outboxread.Row) (lines []string) {
	t.Helper()
	var err error
	for _, row := range rows {
		err = errors.Join(err, c.add(t.Context(), row))
	}
	for _, r := range c.results("shop.outbox", err) {
		lines = append(lines, fmt.Sprintf("%s: %s", r.State, r.What))
		if len(r.Steps) == 0 || r.State == checks.Failed {
			t.Errorf("this result would be folded away, or would prevent a reload: %+v", r)
		}
	}
	return lines
}

func TestTenEditsOfARuleAreDescribed(t *testing.T) {
	t.Parallel()
	var file struct {
		Stored settings
		Edits  []struct {
			Name string
			Edit settings
			Want []string
		}
	}
	text, err := os.ReadFile("testdata/rule_edits.yaml")
	sandbox.Require(t, err)
	sandbox.Require(t, yaml.Unmarshal(text, &file))
	if len(file.Edits) != 10 {
		t.Fatalf("the file has %d edits", len(file.Edits))
	}

	var rows []*outboxread.Row
	for n := range 12 {
		rows = append(rows, sampleRow(n+1))
	}
	for _, c := range file.Edits {
		edited := maps.Clone(file.Stored)
		maps.Copy(edited, c.Edit)
		if got := described(t, comparisonOf(t, file.Stored, edited), rows...); !slices.Equal(got, c.Want) {
			t.Errorf("%s:\n got %q\nwant %q", c.Name, got, c.Want)
		}
	}
}

func TestANewKeyThatKeepsItsPartitionIsNotSaidToOvertake(t *testing.T) {
	t.Parallel()
	c := comparisonOf(t, nil, settings{"key": "{tenant}", "partition_key": "{aggregate_id}"})
	sandbox.Require(t, c.add(t.Context(), sampleRow(1)))
	if results := c.results("shop.outbox", nil); len(results) != 1 || results[0].Steps.Line() != stepConsumers.Text {
		t.Errorf("got %+v", results)
	}
}

type encoderFunc func(*router.Record) error

func (f encoderFunc) Encode(_ context.Context, rec *router.Record) error { return f(rec) }

func TestRarerEditsOfARuleAreDescribed(t *testing.T) {
	t.Parallel()
	type adjust func(*editComparison, *outboxread.Row)
	partitions := func(n int32) adjust {
		return func(c *editComparison, _ *outboxread.Row) { c.partitions = func(string) int32 { return n } }
	}
	tenant := func(cell event.Cell) adjust {
		return func(_ *editComparison, row *outboxread.Row) { row.Cells[tenantColumn] = cell }
	}
	mutableTenant := func(state outboxread.State) adjust {
		return func(_ *editComparison, row *outboxread.Row) { row.State, row.Mutable = state, []int{tenantColumn} }
	}
	encoder := func(err error) adjust {
		return func(c *editComparison, _ *outboxread.Row) {
			c.after.Encoder = encoderFunc(func(*router.Record) error { return err })
		}
	}
	headers := func(pairs ...string) settings {
		var list []settings
		for pair := range slices.Chunk(pairs, 2) {
			list = append(list, settings{"name": pair[0], "value": pair[1]})
		}
		return settings{"headers": list}
	}
	null, byTenant := tenant(event.Cell{State: event.CellNull}), settings{"partition_key": "{tenant}"}
	onlyOther := settings{"when": settings{"tenant": []string{"other"}}, "otherwise": "ignore"}
	unmatched := settings{"when": onlyOther["when"]}
	harmless := []string{"ok: the edit changes no record of 1 recent row"}

	for name, c := range map[string]struct {
		before, after settings
		adjust        adjust
		want          []string // a part of each line
	}{
		"a new key with the old partition key": {
			after: settings{"key": "{tenant}", "partition_key": "{aggregate_id}"}, want: []string{"changes the key"},
		},
		"a new key in a new topic": {
			after: settings{"key": "order-{id}", "topic": "new"}, want: []string{"changes the topic", "changes the key"},
		},
		"a partition column": {after: settings{"partition": "shard"}, want: []string{"from partition 3 to partition 2"}},
		"another partitioner": {
			// The CRC-32 of "1" is 0x83dcefb7, which leaves 5 when it is divided by 6.
			after: settings{"partition": "shard"}, want: []string{"from partition 5 to partition 2"},
			adjust: func(c *editComparison, _ *outboxread.Row) {
				c.place = publisher.Options{Partitioner: "crc32"}.PartitionOf
			},
		},
		"a topic with one partition": {after: byTenant, adjust: partitions(1), want: harmless},
		"a topic that does not exist": {
			after: byTenant, adjust: partitions(0), want: []string{`the key "1", and would be placed by the key "acme"`},
		},
		"the same key in a topic that does not exist": {
			after: settings{"key": "{id}"}, adjust: partitions(0), want: harmless,
		},
		"a null key": {
			after: settings{"key": "{tenant}", "null_key": "allow"}, adjust: null,
			want: []string{`"1" would become null`, "warning: the edit may move"},
		},
		"a null key in a topic with one partition": {
			after: settings{"key": "{tenant}", "null_key": "allow"}, want: []string{"changes the key"},
			adjust: func(c *editComparison, row *outboxread.Row) { null(c, row); partitions(1)(c, row) },
		},
		"a tombstone": {
			after: settings{"value": "{tenant}", "tombstone": true}, adjust: null, want: []string{"become a null value"},
		},
		"an empty header becomes null": {
			before: headers("a", "{payload->>$.none|or:aggregate_type}"), after: headers("a", "{tenant}"),
			adjust: func(c *editComparison, row *outboxread.Row) {
				null(c, row)
				c.before.Encoder = encoderFunc(func(rec *router.Record) error { rec.Headers[4].Value = []byte{}; return nil })
			},
			want: []string{`"a" would change from "" to null`},
		},
		"two headers change in one row": {
			before: headers("a", "1", "b", "2"), after: headers("a", "3", "b", "4"),
			want: []string{"ok: the edit changes a header of 1 of 1 recent row;"},
		},
		"a header gets the name of the event id's header": {
			after: headers("id", "{aggregate_id}"), want: []string{"warning: the edit repeats the name", "adds headers"},
		},
		"headers swap places": {
			before: headers("a", "1", "b", "2"), after: headers("b", "2", "a", "1"), want: []string{"changes the order"},
		},
		"a timestamp column": {
			after: settings{"timestamp": "millis"}, want: []string{"the commit time would become 1970-01-01T00:00:01Z"},
		},
		"records with the commit time": {
			before: settings{"preset": "cloudevents"}, after: settings{"preset": "cloudevents", "key": "{id}"},
			want: harmless,
		},
		"an ignored row is published":  {before: onlyOther, want: []string{"ok: the edit makes the relay publish"}},
		"an ignored row stays ignored": {before: onlyOther, after: onlyOther, want: harmless},
		"a poison row stays poison":    {before: unmatched, after: unmatched, want: harmless},
		"a poison row is ignored":      {before: unmatched, after: onlyOther, want: []string{"makes the relay ignore"}},
		"a value does not fit its schema": {
			adjust: encoder(&router.Poison{Detail: "no fit"}), want: []string{"into poison rows; for row 1, no fit"},
		},
		"a schema is unavailable":   {adjust: encoder(errors.New("down")), want: []string{"unknown: "}},
		"an earlier column is gone": {before: settings{"key": "{gone}"}, want: []string{"rules in the checkpoint"}},
		"a new rule reads a marked row": {
			after: onlyOther, adjust: mutableTenant(outboxread.Published), want: []string{"has since updated"},
		},
		"an old rule reads a marked row": {
			before: onlyOther, adjust: mutableTenant(outboxread.Published), want: []string{"has since updated"},
		},
		"a rule reads a pending row": {
			after: onlyOther, adjust: mutableTenant(outboxread.Unmarked), want: []string{"makes the relay ignore"},
		},
		"no rule reads the marks": {
			after: settings{"topic": "new"}, adjust: mutableTenant(outboxread.Published), want: []string{"the topic"},
		},
		"a key with control characters": {
			after:  settings{"key": "{tenant}", "partition_key": "{id}"},
			adjust: tenant(event.Cell{State: event.CellValue, Raw: []byte("\x1b[2J\n" + strings.Repeat("x", 200))}),
			want:   []string{`"\x1b[2J\n` + strings.Repeat("x", 95) + `..."`},
		},
	} {
		comparison, row := comparisonOf(t, c.before, c.after), sampleRow(1)
		if c.adjust != nil {
			c.adjust(comparison, row)
		}
		if got := described(t, comparison, row); !slices.EqualFunc(got, c.want, strings.Contains) {
			t.Errorf("%s:\n got %q\nwant %q", name, got, c.want)
		}
	}
}
