package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/testkit/sandbox"
)

// withEveryList returns a checkpoint with a problem in each list of rows, and an incident.
func withEveryList(name string) *checkpoint.Checkpoint {
	list := func(table string) rowlist.List {
		return rowlist.List{}.WithAtMost(rowlist.MaxRows, []rowlist.Entry{{Table: table, ID: "7", Rows: 1}}, time.Now())
	}
	return &checkpoint.Checkpoint{
		Name: name, GTIDSet: new(gtid.Set), Time: time.Now(),
		Updated: list("app.updated"), Skipped: list("app.skipped"), Filled: list("app.filled"),
		Incidents: problem.Stored{{ID: "0badc0de", Code: problem.ServerRestored, What: "the server was restored"}},
	}
}

func TestResetWarnsOfEveryProblemThatItDrops(t *testing.T) {
	t.Parallel()
	s := newSite(t, rules(nothingListens, nothingListens, "app.o", ""))
	cfg, err := config.Load(config.Options{File: s.dir + "/outbox-relay.yaml"})
	sandbox.Require(t, err)
	editor, err := edit.Open(t.Context(), cfg, true)
	sandbox.Require(t, err)
	sandbox.Require(t, editor.Save(t.Context(), withEveryList(cfg.Name)))
	sandbox.Require(t, editor.Close())

	holds(t, s.exits(0, "checkpoint", "reset", "--dry-run", "--offline"),
		[]string{"the server was restored", "app.skipped", "app.updated", "app.filled"})
}

func TestDismissFindsTheSourceOfEveryKindOfProblem(t *testing.T) {
	t.Parallel()
	s := newSite(t, fmt.Sprintf(`source: {user: relay, password: relay, start: latest}
kafka: {brokers: [%q]}
tables: [{table: app.o, topic: t}]
sources: [{name: a, address: "127.0.0.1:1"}, {name: b, address: "127.0.0.1:2"}]
`, nothingListens))
	owner := relayName(t) + "-b"
	c := withEveryList(owner)
	problems := append(stored.SessionProblems(c), problem.Problem{ID: "5e1ec7ed", Code: problem.TableRenamed})

	routes := http.NewServeMux()
	routes.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(status.Overview{
			Name: relayName(t), Sources: []status.Status{{Name: relayName(t) + "-a"}, {Name: owner, Problems: problems}},
		})
	})
	routes.HandleFunc("POST /dismiss", func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(r.URL.Query())
	})
	listener, err := net.Listen("tcp", s.http)
	sandbox.Require(t, err)
	server := &http.Server{Handler: routes, ReadHeaderTimeout: time.Minute}
	go server.Serve(listener)
	defer server.Close()

	for _, p := range problems {
		holds(t, s.exits(0, "dismiss", p.ID), []string{p.ID, owner})
	}
}
