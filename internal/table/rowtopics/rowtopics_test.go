package rowtopics_test

import (
	"cmp"
	"context"
	"strings"
	"testing"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/rowtopics"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

func TestRecentRowsGetTheTopicsThatTheRelayWouldChoose(t *testing.T) {
	m := sandbox.SharedMySQL(t)
	db := m.NewDatabase(t)
	sandbox.Require(t, m.Exec(t.Context(),
		"CREATE TABLE "+db+".a (id INT PRIMARY KEY, kind VARCHAR(20), region ENUM('eu'), doc JSON, raw BINARY(2))",
		"INSERT INTO "+db+`.a VALUES (1, 'Order', 'eu', '{"to": "x"}', 'a'), (2, 'App\\Pay', 'eu', '{}', NULL),
			(3, NULL, NULL, NULL, NULL)`,
		"CREATE TABLE "+db+".b (kind TEXT)", "INSERT INTO "+db+".b VALUES ('Parcel')",
		"CREATE USER IF NOT EXISTS no_select IDENTIFIED BY 'relay'"))

	password := func(context.Context) (string, error) { return "relay", nil }
	regex := &debezium.Options{RouteBy: "kind", TopicRegex: "O(.*)", TopicReplacement: "t.$1"}
	for _, c := range []struct {
		rule              router.Rule
		table, user, want string
		fails             bool
	}{
		{rule: router.Rule{Topic: "t.{kind}"}, want: "t.Order"},
		{rule: router.Rule{Topic: "t.{kind|topic}"}, want: "t.App.Pay t.Order"},
		{rule: router.Rule{Topic: "{kind|or:@table|topic|lower}"}, want: "a app.pay order"},
		{rule: router.Rule{Topic: "{kind|topic}", WhenNot: map[string][]string{"kind": {"Order"}}}, want: "App.Pay"},
		{rule: router.Rule{Topic: "{id}", When: map[string][]string{"id": {"2"}, "kind": {"changed"}}}, want: "2"},
		{rule: router.Rule{Topic: "{region}.{kind}.{id}"}, want: "eu.Order.1"},
		{rule: router.Rule{Topic: "t.{doc->>$.to}"}, want: "t.x"},
		{rule: router.Rule{Topic: "t.{raw|hex}"}, want: "t.6100"},
		{rule: router.Rule{Columns: map[string]string{"aggregate_type": "region"}}, want: "outbox.event.eu"},
		{rule: router.Rule{Preset: "debezium", Debezium: regex}, want: "t.rder"},
		{rule: router.Rule{Topic: "{@table}.{kind}"}, table: "%", want: "a.Order b.Parcel"},
		{rule: router.Rule{Topic: "{kind}"}, table: "not_created"},
		{rule: router.Rule{Topic: "{kind}"}, user: "no_select", fails: true},
		{rule: router.Rule{Topic: "{kind}"}, user: "no_select", table: "%", fails: true},
		{rule: router.Rule{Topic: "{kind}"}, user: "unknown", fails: true},
		{rule: router.Rule{Topic: "{no_column}"}, fails: true},
	} {
		c.rule.Table = db + "." + cmp.Or(c.table, "a")
		rules := []router.Rule{c.rule}
		routes, err := router.New(router.Options{Rules: rules})
		sandbox.Require(t, err)

		login := mysqlconn.Login{User: cmp.Or(c.user, "relay"), Password: password}
		got, err := rowtopics.Recent(t.Context(), mysqlconn.NewRotation(login, []string{m.Addr()}), rules, routes.Topics()[0])
		if strings.Join(got, " ") != c.want || (err != nil) != c.fails {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}
