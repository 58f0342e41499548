package httpd

import (
	"cmp"
	"fmt"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// How much the page shows. /status and /metrics have the rest.
const (
	longestPosition = 2000
	mostTopics      = 20
)

// pendingCountLimit is where the relay stops counting the pending rows of a table.
const pendingCountLimit = 100_000

// tone is a CSS class that colors an element.
type tone string

const (
	good tone = "good"
	idle tone = "idle"
	warn tone = "warn"
	bad  tone = "bad"
)

type state struct {
	Tone tone
	Text string
}

// tile is a headline figure.
type tile struct {
	Label, Value, Note string
	Tone               tone
}

// source is one relay as the templates see it.
type source struct {
	status.Status
	Trend trend
}

func (s source) Active() bool { return s.Role == status.RoleActive }

func (s source) RoleText() string { return status.RoleText(&s.Status) }

func (s source) Polling() bool { return s.Source.Mode == "poll" }

func (s source) CatchUp() *catchUp { return newCatchUp(s.Status, s.Trend) }

func (s source) State() state {
	switch {
	case s.Halted != "":
		return state{bad, "Halted"}
	case s.Cause == status.CausePaused:
		return state{warn, "Paused"}
	case s.Cause == status.CauseStarting:
		return state{idle, "Starting"}
	case !s.Ready:
		return state{bad, "Not ready"}
	case !s.Active() && len(s.list()) == 0:
		return state{idle, "Standing by"}
	case len(s.PossibleLosses) > 0:
		return state{warn, "Possible loss"}
	case behind(s.Status):
		return state{warn, "Catching up"}
	case len(s.list()) > 0:
		return state{warn, "Needs attention"}
	}
	return state{good, "Ready"}
}

func overallState(sources []source) state {
	var notReady, lossy, catchingUp, troubled, active int
	for _, s := range sources {
		switch {
		case !s.Ready:
			notReady++
		case len(s.PossibleLosses) > 0:
			lossy++
		case behind(s.Status):
			catchingUp++
		case len(s.list()) > 0:
			troubled++
		case s.Active():
			active++
		}
	}
	switch {
	case notReady > 0:
		return state{bad, someSources(notReady, len(sources)) + " not ready"}
	case lossy > 0:
		return state{warn, "Possible loss"}
	case catchingUp > 0:
		return state{warn, someSources(catchingUp, len(sources)) + " catching up"}
	case troubled > 0:
		return state{warn, "Needs attention"}
	case active == 0:
		return state{idle, "Standing by"}
	}
	return state{good, "Ready"}
}

// UpToDate reports whether the checkpoint covers everything but the last moments.
func (s source) UpToDate() bool { return s.Ready && !behind(s.Status) }

func (s source) Lag() tile {
	t := tile{Label: "Lag", Value: duration(s.LagSeconds), Note: "caught up"}
	switch {
	case !s.LeaseExpiredAt.IsZero():
		t.Note, t.Tone = "on this instance only; a standby may be up to date", s.State().Tone
	case !s.Ready:
		t.Note, t.Tone = "rows may be waiting", s.State().Tone
	case behind(s.Status):
		t.Note, t.Tone = "still catching up", warn
	case status.WaitsForKafka(&s.Status):
		t.Note = "all rows read, waiting for Kafka"
	}
	return t
}

func (s source) Throughput() tile {
	var all topic
	for _, one := range s.Trend.topics {
		all.add(one)
	}
	return tile{Label: "Throughput", Value: number(all.Rate) + "/s", Note: number(all.Records) + " published"}
}

// Headroom is the time until the source may purge a binlog that a restart needs.
func (s source) Headroom() tile {
	totals := s.Trend.figures.totals
	t := tile{Label: "Binlog headroom", Value: "unknown", Note: "not measured yet"}
	if s.HaltReason == "purged" {
		t.Value = "none"
		t.Note = "unread binlogs were purged"
		t.Tone = bad
	} else if retention := totals["binlog_retention_seconds"]; retention > 0 {
		used := max(s.LagSeconds, totals["xa_oldest_age_seconds"], totals["checkpoint_age_seconds"])
		t.Value, t.Note = duration(retention-used), "of "+duration(retention)+" retention"
	} else if bytes, ok := totals["binlog_distance_bytes"]; ok {
		t.Value, t.Note = size(bytes), "kept before the checkpoint"
	}
	if s.PurgeNear != "" {
		t.Tone = bad
	}
	return t
}

// Pending returns the tile for the rows that wait in the tables, or nil. In binlog mode the metric counts the rows that
// are due for cleanup, so its zero would wrongly suggest that nothing waits. During a stall, the problem has a more
// recent count. In both cases the tile shows only the failed rows, if there are any.
func (s source) Pending() *tile {
	totals := s.Trend.figures.totals
	var color tone // a row that an operator has discarded stays failed, although nothing is wrong any more
	if totals["failed_rows"] > 0 && s.hasUnresolvedRows() {
		color = warn
	}

	rows, ok := totals["pending_rows"]
	if !ok || !s.Polling() || s.Stall != nil {
		if failed := totals["failed_rows"]; failed > 0 {
			return &tile{Label: "Failed rows", Value: number(failed), Note: "marked as failed in their tables", Tone: color}
		}
		return nil
	}

	t := &tile{Label: "Pending rows", Value: number(rows), Note: number(totals["failed_rows"]) + " failed", Tone: color}
	if rows >= pendingCountLimit {
		t.Value += "+"
	}
	return t
}

// Poison returns the tile for the running total of poison rows. A total says nothing about the present, so the tile is
// colored only while such rows still need an operator.
func (s source) Poison() tile {
	totals := s.Trend.figures.totals
	t := tile{
		Label: "Poison rows", Value: number(totals["poison_total"]),
		Note: "in total since the last start or reload, with " + quantity(int(totals["dead_letters_total"]), "dead letter"),
	}
	if parked := s.Sink.ParkedKeys; parked > 0 && totals["poison_total"] == 0 { // parked before a restart
		t.Label, t.Value, t.Note = "Parked keys", number(float64(parked)), "until the dead letters are redriven"
	} else if parked > 0 {
		t.Note += "; " + quantity(parked, "parked key") + " now"
	}
	if t.Value != "0" && (s.Sink.ParkedKeys > 0 || s.hasUnresolvedRows()) {
		t.Tone = warn
	}
	return t
}

// hasUnresolvedRows reports whether a listed problem is about rows that the relay could not publish.
func (s source) hasUnresolvedRows() bool {
	return slices.ContainsFunc(s.list(), func(p problem.Problem) bool {
		return p.Covers(problem.PoisonRow) || p.Covers(problem.DeadLetters) || p.Covers(problem.RowsSkipped)
	})
}

// Audited returns nil unless the relay audits.
func (s source) Audited() *tile {
	a := s.Audit
	if a == nil {
		return nil
	}
	t := &tile{Label: "Audit", Value: "verified", Note: a.Summary}
	switch {
	case a.Missing > 0:
		t.Label, t.Value, t.Tone = "Missing rows", number(float64(a.Missing)), bad
	case a.Error != "":
		t.Value, t.Tone = "failing", warn
	case a.Through.IsZero():
		t.Value = "starting"
	case status.Undelivered(s.list()):
		t.Value, t.Tone = "partial", warn
	case !a.Verified && a.Clean:
		t.Value = "checked"
	case !a.Verified:
		t.Value, t.Tone = "partial", warn
	}
	return t
}

func (s source) InFlight() string {
	text := quantity(s.Sink.InFlightRecords, "record") + ", " + size(float64(s.Sink.InFlightBytes))
	if s.Polling() {
		return text
	}
	return text + ", " + quantity(s.Sink.InFlightTransactions, "transaction")
}

func (s source) Position() string {
	text := s.Checkpoint.GTIDSet
	if len(text) > longestPosition {
		return text[:longestPosition] + "… (see /status for the rest)"
	}
	return text
}

// Topics returns those with the most records. The rest are summed in a last entry.
func (t trend) Topics() []topic {
	all := slices.SortedFunc(slices.Values(t.topics), func(a, b topic) int {
		return cmp.Or(cmp.Compare(b.Records, a.Records), cmp.Compare(a.Name, b.Name))
	})
	if len(all) <= mostTopics {
		return all
	}
	rest := topic{Name: fmt.Sprintf("and %d more", len(all)-mostTopics)}
	for _, one := range all[mostTopics:] {
		rest.add(one)
	}
	return append(all[:mostTopics], rest)
}

// someSources begins a sentence about n of the sources.
func someSources(n, all int) string {
	return fmt.Sprintf("%d of %d sources %s", n, all, quote.Plural(n, "is", "are"))
}
