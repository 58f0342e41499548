package config_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/config"
)

const services = `name: orders
source: {user: relay}
kafka: {brokers: ["k1:9092"]}
poison: {policy: dead_letter, topic: dead}
sources:
  - {name: a, address: "db1:3306"}
  - name: b
    address: db2:3306
`

const sharedRule = "tables: [{table: app.outbox}]\n"

func TestAnEntrysRulesMeanWhatTopLevelRulesDo(t *testing.T) {
	t.Parallel()
	const rules = `tables: [{table: b.o, when: {kind: [null]}, otherwise: ignore, snapshot: {chunk: 7}, key: "${id}"},
      {table: b.o, preset: cloudevents, poison: {policy: skip}}]
`
	quiet := config.Options{Warn: func(w config.Fault) { t.Error("warning:", w) }}
	own := load(t, services+"    mode: poll\n    "+rules+sharedRule, quiet)
	shared := load(t, services+"    mode: poll\n"+rules, quiet)
	if diff := cmp.Diff(shared.Each()[1].Tables, own.Each()[1].Tables); diff != "" {
		t.Errorf("-shared +own\n%s", diff)
	}
	if a := own.Each()[0].Tables; len(a) != 1 || a[0].Table.String() != "app.outbox" || a[0].AfterPublish.Action != "" {
		t.Errorf("the other source has %+v, want the shared rule without marking", a)
	}
	printed := config.Print(own)
	if diff := cmp.Diff(string(printed), string(config.Print(load(t, string(printed), quiet)))); diff != "" {
		t.Errorf("the printed configuration reads back differently:\n%s", diff)
	}
}

func TestAnEntrysRulesCanBeSet(t *testing.T) {
	t.Parallel()
	each := load(t, services, config.Options{
		Env:  []string{"OUTBOX_RELAY__SOURCES__0__TABLES=a.o"},
		Sets: []string{"sources[1].tables=b.o", "sources.1.tables.topic=billing"},
	}).Each()
	got := []string{each[0].Tables[0].Table.String(), each[1].Tables[0].Table.String(), each[1].Tables[0].Topic}
	if want := []string{"a.o", "b.o", "billing"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestErrorsNameTheEntry(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ entry, top, want string }{
		{"tables: [{table: b.o}]", "", "sources[0].tables: missing (line 6)"},
		{"tables: []", sharedRule, "sources[1].tables: is empty (line 9)"},
		{"tables: [{topic: t}]", sharedRule, "sources[1].tables[0].table: missing (line 9)"},
		{"tables: [{table: b.o, schema: {format: avro}}]", sharedRule, "schema_registry.url: missing"},
		{"tables: [{table: b.o, after_publish: {retention: 1d}}]", sharedRule, "sources[1].tables[0].after_publish."},
		{"tables: [{table: b.o}, {table: b.o, poll: {order_by: x}}]", sharedRule, "only under sources[1].tables[0],"},
		{"relay_name: orders-a", sharedRule, `sources[1].relay_name: sources[0] is called "orders-a" too`},
		{"relay_name: a", sharedRule, `sources[1].relay_name: sources[0] is called "a" too`},
		{"relay_name: ../x", sharedRule, `sources[1].relay_name: "../x" is not a valid relay name`},
	} {
		_, err := config.Load(config.Options{File: write(t, services+"    "+c.entry+"\n"+c.top)})
		if err == nil || len(faultsOf(t, err)) != 1 || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want only %q", c.entry, err, c.want)
		}
	}
}

func TestAContinuedRelayKeepsItsCheckpointAndRecords(t *testing.T) {
	t.Parallel()
	var got []string
	for _, one := range load(t, services+`    relay_name: orders
tables: [{table: app.outbox, preset: cloudevents}]
checkpoint: {store: kafka, topic: cp, path: /data/cp}
`, config.Options{}).Each() {
		got = append(got, one.Name, one.Checkpoint.Topic, one.Checkpoint.Path, one.Tables[0].CloudEvents.Source)
	}
	want := []string{
		"orders-a", "cp.orders-a", "/data/cp.orders-a", "/orders-a/app.outbox",
		"orders", "cp", "/data/cp", "/orders/app.outbox",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
