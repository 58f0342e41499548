package relay_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/internal/testkit/golden"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay"
	"outbox-relay/relay/standby"
	"outbox-relay/router"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "20 Rows that the rules cannot publish", func(s *golden.Section) { poisonSamples(t, s) })
	golden.Check(t, "45 Outages, pauses and standbys", outageSamples)
	golden.Check(t, "60 Problems that the checkpoint stores", storedSamples)
	golden.Check(t, "80 Cleanup, reloads and warnings", warningSamples)
}

// routeSample returns the router's error for a row in which one column has the given value. "NULL" stands for NULL.
func routeSample(t *testing.T, rule router.Rule, column, value string, meta router.Meta) error {
	t.Helper()
	rule.Table, meta.Position = golden.Table, []byte(golden.Transaction)
	row := map[string]string{
		"id": "1042", "aggregate_type": "order", "aggregate_id": "o-77", "event_type": "created", "payload": "{}",
	}
	row[column] = value

	table := columns("id", "aggregate_type", "aggregate_id", "event_type", "payload")
	table.Schema, table.Name, _ = strings.Cut(golden.Table, ".")
	cells := make([]event.Cell, len(table.Columns))
	for i, c := range table.Columns {
		cells[i] = event.Cell{State: event.CellValue, Raw: []byte(row[c.Name])}
		if row[c.Name] == "NULL" {
			cells[i] = event.Cell{State: event.CellNull}
		}
	}

	routes, err := router.New(router.Options{Rules: []router.Rule{rule}})
	if err != nil {
		t.Fatal(err)
	}
	binding, err := routes.Bind(table)
	if err == nil {
		_, err = routes.Route(binding, cells, meta, 0, new(router.Record))
	}
	return err
}

func poisonSamples(t *testing.T, s *golden.Section) {
	t.Helper()
	for _, c := range []struct {
		title, column, value string
		rule                 router.Rule
		meta                 router.Meta
	}{
		{title: "The key is NULL", column: "aggregate_id", value: "NULL"},
		{title: "The payload is NULL", column: "payload", value: "NULL"},
		{title: "The topic is NULL", column: "aggregate_type", value: "NULL"},
		{
			title: "The topic's name is invalid", column: "aggregate_type", value: "sales order",
			rule: router.Rule{Topic: "outbox.event.{aggregate_type}"},
		},
		{title: "The topic's name would lose a letter", column: "aggregate_type", value: "Bestätigung"},
		{
			title: "The headers column is invalid", column: "payload", value: "[1]",
			rule: router.Rule{Columns: map[string]string{"headers": "payload"}},
		},
		{title: "No rule matches", rule: router.Rule{When: map[string][]string{"event_type": {"paid"}}}},
		{title: "The row exceeds limits.row", meta: router.Meta{Size: 20 << 20, Limit: 16 << 20}},
		{
			title: "The headers are invalid", column: "payload", value: "[1]",
			rule: router.Rule{Headers: []router.HeaderRule{{Name: "*", Value: "{payload}"}}},
		},
	} {
		err := routeSample(t, c.rule, c.column, c.value, c.meta)
		bad, ok := errors.AsType[*router.Poison](err)
		if !ok {
			t.Errorf("%s: got %v, want a poison row", c.title, err)
			continue
		}
		s.Sample(c.title, func(tr *golden.Trouble) { tr.Poison = relay.GoldenRoutedPoison(bad) })
	}

	unfit := routeSample(t, router.Rule{Key: "{tenant}"}, "", "", router.Meta{})
	s.Sample("A rule needs a column that the table does not have", func(tr *golden.Trouble) {
		tr.SourceErr = relay.GoldenColumnsHalt(golden.Transaction+"#0", golden.Table, unfit)
	})
}

func outageSamples(s *golden.Section) {
	disconnect := func(cause error) func(*golden.Trouble) {
		return func(tr *golden.Trouble) {
			tr.Source.Connected, tr.Source.Since, tr.Source.FailingSince = false, golden.Began, golden.Began
			tr.Source.LastError = &mysqlconn.ConnectError{Address: golden.Address, User: "relay", Err: cause}
		}
	}
	s.Sample("MySQL is down", disconnect(golden.Refused()))
	s.Sample("MySQL rejects the password", disconnect(
		golden.MySQLError(1045, "Access denied for user 'relay'@'10.0.0.7' (using password: YES)")))

	s.Sample("Kafka does not respond", func(tr *golden.Trouble) {
		tr.Sink = &sink.Stats{Records: 155, OldestAge: tr.Lasts, Connected: []string{}, LastAnswer: golden.Began}
	})
	s.Sample("Kafka responds, but acknowledges nothing", func(tr *golden.Trouble) {
		tr.Sink = &sink.Stats{Records: 155, OldestAge: tr.Lasts, LastAnswer: golden.Began.Add(tr.Lasts)}
	})
	s.Problems("MySQL has purged the binlog of rows that are waiting", func() []problem.Problem {
		return []problem.Problem{problem.From(problem.OnlyCopy, relay.GoldenOnlyCopy)}
	})

	pause := func(r *relay.Relay) { _, _ = r.Pause(context.Background()) } // the sample shows whether it worked
	s.Sample("Paused", func(tr *golden.Trouble) { tr.Do = pause })
	s.Sample("Paused for most of the binlog retention", func(tr *golden.Trouble) {
		tr.Do, tr.Lasts = pause, 40*time.Minute
		tr.MySQL.Kept = func(context.Context, mysqlconn.Login, binlog.Place) (binlog.Kept, error) {
			return binlog.Kept{Retention: time.Hour}, nil
		}
	})

	s.Sample("A standby has no rule for a table", func(tr *golden.Trouble) {
		tr.Lease = lease.State{Other: true}
		tr.Options.Standby.Store = scripted.StandbyStore{StoredTables: []string{"shop.invoices"}}
	})
	s.Sample("A standby has no checkpoint", func(tr *golden.Trouble) {
		tr.Lease, tr.Options.Standby.SharedStore = lease.State{Other: true}, false
		tr.Options.Standby.WithoutCheckpoint = standby.Skips
		tr.Options.Standby.Store = scripted.StandbyStore{Load: func(context.Context) error { return checkpoint.ErrNotFound }}
	})
}

func storedSamples(s *golden.Section) {
	rows := func(reason rowlist.Reason) (list rowlist.List) {
		for _, id := range []string{"1042", "1043"} {
			found := rowlist.Entry{Table: golden.Table, Reason: reason, Key: []string{"id"}, ID: loss.ID(id), Rows: 1}
			list = list.WithAtMost(rowlist.MaxRows, []rowlist.Entry{found}, golden.Began)
		}
		return list
	}
	s.Sample("Rows were skipped", func(tr *golden.Trouble) { tr.Stored.Skipped = rows("null_key") })
	s.Sample("Events were written with UPDATE", func(tr *golden.Trouble) {
		tr.Stored.Updated = rows(rowlist.PendingAgain)
	})
	s.Sample("Rows were changed later", func(tr *golden.Trouble) { tr.Stored.Filled = rows(rowlist.FilledLater) })

	s.Problems("A table was renamed", func() []problem.Problem {
		return []problem.Problem{stored.OfUnwatchedRenames(rulehistory.UnwatchedRenames{{
			From: router.TableName{Schema: "shop", Name: "outbox"}, To: router.TableName{Schema: "shop", Name: "events"},
			GTID: golden.Transaction, Micros: golden.Began.UnixMicro(), Written: true,
		}}, []string{golden.Table})}
	})

	s.Loss("A table with unpublished rows has lost its rule",
		gaps.Unwatched(golden.Began.Add(-time.Hour), "shop.invoices"))
	var evidence gaps.Evidence
	evidence.Add(golden.Table, golden.Began.Add(-time.Hour))
	evidence.Add(golden.Table, golden.Began.Add(-time.Minute))
	for _, c := range []struct {
		title string
		cause checkpoint.GapCause
	}{
		{"Rows were deleted before a snapshot", checkpoint.GapDeleted},
		{"An edit ignores rows that were waiting", checkpoint.GapWaiting},
	} {
		tables := []string{golden.Table}
		losses, _ := gaps.Conclude(checkpoint.Gap{Cause: c.cause, Tables: tables}, evidence, tables)
		s.Loss(c.title, losses[0])
	}
	s.Loss("kafka.brokers leads to another cluster", loss.OtherCluster("MkU3OEVBNTcwNTJENDM2Qk", "q1Sh9GfrRuWx7yTzLd0aBw"))
}

func warningSamples(s *golden.Section) {
	denied := golden.MySQLError(1142, "DELETE command denied to user 'relay'@'10.0.0.7' for table 'outbox'")
	s.Problems("The relay may not delete from a table", func() []problem.Problem {
		var tables trouble.Tables
		tables.Failed(catalog.TableName{Schema: "shop", Name: "outbox"}, fmt.Errorf("table %s: %w", golden.Table, denied))
		return tables.Problems("<the work that failed>", "<its effect>")
	})
	s.Wording("internal/cleanup/afterpublish", "Problems")

	s.Problems("The cleanup fails", func() []problem.Problem {
		return []problem.Problem{problem.From(problem.MarkingFailing, io.ErrUnexpectedEOF).After(golden.Unavailable + ": ")}
	})
	s.Wording("relay", "addErrorsToStats")

	s.Problems("The retention is waiting", func() []problem.Problem {
		return []problem.Problem{relay.GoldenRetentionWaits}
	})
	s.Problems("A reload has failed", func() []problem.Problem {
		return []problem.Problem{status.ReloadFailed("<the error in the configuration>")}
	})
	s.Problems("A rule does not fit its table", func() []problem.Problem {
		return []problem.Problem{problem.New(problem.RuleWarning, golden.Unavailable)}
	})
	s.Wording("internal/app", "tooManyTables")
	s.Wording("internal/app", "awaitedRenames")

	s.Sample("A dry run", func(tr *golden.Trouble) { tr.Options.Target.Type = "stdout" })
}
