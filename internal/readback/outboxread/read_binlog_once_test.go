package outboxread

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

func TestWhichStatementsEndAReadWithTodaysColumns(t *testing.T) {
	rules, err := router.New(router.Options{Rules: []router.Rule{
		{Table: "shop.outbox", Preset: "none", Topic: "{topic}", Key: "{k}", Value: "{v}"},
	}})
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		statement       string
		afterRows, want bool
	}{
		{"ALTER TABLE outbox RENAME COLUMN a TO b", false, true},
		{"ALTER TABLE orders RENAME COLUMN a TO b", true, false},
		{"RENAME TABLE outbox TO old", true, true},
		{"RENAME TABLE ghost TO outbox", true, true},
		{"DROP TABLE outbox", true, true},
		{"DROP DATABASE shop", true, true},
		{"DROP DATABASE scratch", true, false},
		{"CREATE TABLE outbox (id INT)", false, false},
		{"CREATE OR REPLACE TABLE outbox (id INT)", true, true},
		{"CREATE TABLE outbox LIKE template", false, true},
		{"CREATE TABLE ghost LIKE outbox", true, false},
	} {
		effects := ddl.Effects(ddl.Statement{Text: []byte(c.statement), Schema: "shop"})
		if got := (&Reader{Router: rules}).changesTables(effects, c.afterRows); got != c.want {
			t.Errorf("%s: got %t", c.statement, got)
		}
	}
}

func TestSteadyColumnsHoldOnlyWhereTheyWereProved(t *testing.T) {
	upTo := func(n string) *gtid.Set {
		set, err := gtid.ParseSet("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-" + n)
		if err != nil {
			t.Fatal(err)
		}
		return set
	}

	steady := unchangedColumns{from: upTo("5"), to: upTo("8"), columns: []byte("[]")}
	for n, want := range map[string]bool{"4": false, "5": true, "8": true, "9": false} {
		if got := steady.at(upTo(n)) != nil; got != want {
			t.Errorf("after transaction %s: got %t", n, got)
		}
	}
}
