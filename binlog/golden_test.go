package binlog_test

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	halts := binlog.GoldenHalts(golden.Server(), golden.Transactions(1, 5000), golden.Transactions(5001, 5400),
		golden.Began.UnixMicro())

	golden.Check(t, "30 Halts at the binlog", func(s *golden.Section) {
		for _, halt := range halts {
			s.Sample(halt.Title, func(tr *golden.Trouble) { tr.SourceErr = halt.Err })
		}
		for _, c := range []struct {
			reason        binlog.Reason
			dir, function string
		}{
			{binlog.ReasonStatementWrite, "binlog", "checkStatement"},
			{binlog.ReasonUnsent, "binlog", "checkAllSent"},
			{binlog.ReasonPositionKind, "binlog", "checkKind"},
			{binlog.ReasonOtherServer, "binlog", "hasOffsets"},
			{binlog.ReasonGTIDOrder, "binlog", "checkJump"},
			{binlog.ReasonTableNames, "binlog", "checkCase"},
			{binlog.ReasonSnapshot, "internal/snapshot", "refuse"},
			{binlog.ReasonPoll, "internal/poll", "haltAt"},
		} {
			s.Sample("A halt that needs a server", func(tr *golden.Trouble) {
				tr.SourceErr = &binlog.SourceError{
					Reason: c.reason, Detail: golden.Unavailable, Steps: problem.Hint(golden.Unavailable),
				}
			})
			s.Wording(c.dir, c.function)
		}
	})

	golden.Check(t, "31 The settings of the MySQL server", func(s *golden.Section) { settingSamples(t, s) })

	golden.Check(t, "61 Possible losses in the binlog", func(s *golden.Section) {
		shown := map[loss.Reason]bool{}
		for _, halt := range halts {
			if e, ok := errors.AsType[*binlog.SourceError](halt.Err); ok && e.Unread != nil && !shown[e.Unread.Reason] {
				shown[e.Unread.Reason] = true
				s.Loss(halt.Title+", and an operator has skipped the halt", *e.Unread)
			}
		}
		s.Loss("The binlog was turned off", loss.Loss{
			Reason: loss.Unlogged, From: golden.Began.Add(-time.Hour), Open: true,
			Detail: binlog.GoldenUnloggedOn(golden.Server(), inspectFake(t, servercheck.Row{"log_bin": "OFF"}, nil)),
		})
	})
}

// inspectFake checks a server whose variables differ from the recommended ones. replica is its replication status.
func inspectFake(t *testing.T, changed, replica servercheck.Row) *servercheck.Report {
	t.Helper()
	variables := servercheck.Row{"version": "8.4.3", "log_bin": "ON", "gtid_mode": "ON", "binlog_format": "ROW"}
	maps.Copy(variables, changed)

	query := func(statement string) (rows []servercheck.Row, _ error) {
		switch {
		case strings.Contains(statement, "VARIABLES"):
			for name, value := range variables {
				rows = append(rows, servercheck.Row{"Variable_name": name, "Value": value})
			}
		case strings.Contains(statement, "REPLICA STATUS") && replica != nil:
			rows = append(rows, replica)
		}
		return rows, nil
	}
	report, err := servercheck.Inspect(query, servercheck.Options{
		Tables: []servercheck.Table{{Schema: "shop", Name: "outbox"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func settingSamples(t *testing.T, s *golden.Section) {
	t.Helper()
	type row = servercheck.Row
	readOnly := row{"read_only": "ON"}
	for _, c := range []struct {
		title              string
		variables, replica row
	}{
		{"The binlog is off", row{"log_bin": "OFF"}, nil},
		{"GTIDs are off", row{"gtid_mode": "OFF"}, nil},
		{"The binlog has statements", row{"binlog_format": "MIXED"}, nil},
		{"A replica filters the outbox", readOnly, row{"Replicate_Ignore_DB": "shop"}},
		{"The server is read-only", readOnly, nil},
		{"Replication has stopped", readOnly, row{
			"Replica_IO_Running": "Yes", "Last_IO_Errno": "0", "Replica_SQL_Running": "No", "Last_SQL_Errno": "1062",
		}},
	} {
		findings := inspectFake(t, c.variables, c.replica).Findings
		s.Sample(c.title, func(tr *golden.Trouble) {
			if tr.SourceErr = binlog.GoldenUnusable(golden.Server(), findings); tr.SourceErr == nil {
				stale := binlog.GoldenWarningAt(golden.Server(), servercheck.Worst(findings))
				tr.Source.Stale = &stale
			}
		})
	}

	s.Problems("RDS keeps no binlogs", func() []problem.Problem {
		risk := servercheck.Retention{Denied: true}.Risk("'relay'@'%'")
		return []problem.Problem{binlog.GoldenWarningAt(golden.Server(), risk)}
	})
	s.Problems("The relay reads archived binlogs", func() []problem.Problem {
		return []problem.Problem{binlog.GoldenArchiveInUse}
	})
}
