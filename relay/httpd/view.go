package httpd

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/relay"
)

// How much the page shows. /status and /metrics have the rest.
const (
	longestPosition = 2000
	mostNotices     = 5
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

var (
	// stalledTopic finds the topic in an entry of SinkStatus.Stalled.
	stalledTopic = regexp.MustCompile(`^since \S+ topic (\S+) `)
	// endsInCommand splits a message whose last clause is a command.
	endsInCommand = regexp.MustCompile(`^(.* (?:with|run):) ((?:kafka-\w+\.sh|outbox-relay) [^;]*)$`)
)

// advice is a message, and the command that it ends in, if any.
type advice struct{ Text, Command string }

func newAdvice(message string) advice {
	if m := endsInCommand.FindStringSubmatch(message); m != nil {
		return advice{m[1], m[2]}
	}
	return advice{Text: message}
}

// source is one relay as the templates see it.
type source struct {
	relay.Status
	Trend trend
}

func (s source) Active() bool { return s.Role == relay.RoleActive }

func (s source) Polling() bool { return s.Source.Mode == "poll" }

func (s source) CatchUp() *catchUp { return newCatchUp(s.Status, s.Trend) }

func (s source) State() state {
	switch {
	case s.Halted != "":
		return state{bad, "Halted"}
	case s.Cause == relay.CausePaused:
		return state{warn, "Paused"}
	case s.Cause == relay.CauseStarting:
		return state{idle, "Starting"}
	case !s.Ready:
		return state{bad, "Not ready"}
	case !s.Active():
		return state{idle, "Standing by"}
	case len(s.PossibleLosses) > 0:
		return state{warn, "Possible loss"}
	case behind(s.Status):
		return state{warn, "Catching up"}
	}
	return state{good, "Ready"}
}

func overallState(sources []source) state {
	notReady, lossy, catchingUp, active := 0, 0, 0, 0
	for _, s := range sources {
		switch {
		case !s.Ready:
			notReady++
		case len(s.PossibleLosses) > 0:
			lossy++
		case behind(s.Status):
			catchingUp++
		case s.Active():
			active++
		}
	}
	switch {
	case notReady > 0:
		return state{bad, fmt.Sprintf("%d of %d sources are not ready", notReady, len(sources))}
	case lossy > 0:
		return state{warn, "Possible loss"}
	case catchingUp > 0:
		return state{warn, fmt.Sprintf("%d of %d sources are catching up", catchingUp, len(sources))}
	case active == 0:
		return state{idle, "Standing by"}
	}
	return state{good, "Ready"}
}

// Notices returns what needs attention, apart from the reason for not being ready and the possible losses.
func (s source) Notices() []string {
	all := slices.Concat([]string{s.PurgeNear}, s.Warnings, s.Sink.Stalled)
	if s.Sink.Type == "stdout" {
		all = append(all, "this run only prints records: nothing reaches Kafka")
	}
	all = slices.DeleteFunc(all, func(text string) bool { return strings.Contains(s.Reason, text) })
	for _, l := range s.PossibleLosses {
		all = slices.DeleteFunc(all, func(text string) bool { return text == l.Warning() })
	}
	if more := len(all) - mostNotices; more > 0 {
		return append(all[:mostNotices], fmt.Sprintf("and %d more; see /status", more))
	}
	return all
}

// WaitingTopics returns the rows of the table of stalled topics. MoreWaitingTopics counts the rest.
func (s source) WaitingTopics() []relay.StalledTopic {
	return s.Stall.Topics[:min(len(s.Stall.Topics), mostTopics)]
}

func (s source) MoreWaitingTopics() int { return len(s.Stall.Topics) - len(s.WaitingTopics()) }

// StallLimits says what ends the other topics' flow if the stall lasts.
func (s source) StallLimits() string {
	var parts []string
	if room := s.Stall.RoomBytes; room != nil {
		parts = append(parts, "The spool has room for "+size(float64(*room))+" more.")
	}
	if left := s.Stall.HeadroomSeconds; left != nil {
		parts = append(parts, "The source keeps the waiting rows' binlog for another "+duration(*left)+".")
	}
	return strings.Join(parts, " ")
}

// TopicSkipCommand returns the command that gives up the rows that have waited longest, or "".
func (s source) TopicSkipCommand() string {
	for _, t := range s.WaitingTopics() {
		if t.SkipCommand != "" {
			return t.SkipCommand
		}
	}
	return ""
}

// OtherError returns the last error unless the page shows it already.
func (s source) OtherError() string {
	if strings.Contains(s.Reason, s.LastError) || slices.Contains(s.Sink.Stalled, s.LastError) ||
		s.ReloadError != "" && strings.HasSuffix(s.LastError, s.ReloadError) {
		return ""
	}
	return s.LastError
}

// OffersDeadLetter reports whether the halt's own message offers to dead-letter the row.
func (s source) OffersDeadLetter() bool { return strings.Contains(s.Halted, "with --dead-letter") }

// UpToDate reports whether the checkpoint covers everything but the last moments.
func (s source) UpToDate() bool { return s.Ready && !behind(s.Status) }

func (s source) Lag() tile {
	t := tile{Label: "Lag", Value: duration(s.LagSeconds), Note: "caught up"}
	switch {
	case !s.Ready:
		t.Note, t.Tone = "rows may be waiting", s.State().Tone
	case behind(s.Status):
		t.Note, t.Tone = "still catching up", warn
	case s.Sink.InFlightRecords > 0:
		t.Note = "all read, not all acknowledged"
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

// Pending returns nil unless the relay counts the rows that wait in the tables.
func (s source) Pending() *tile {
	totals := s.Trend.figures.totals
	rows, ok := totals["pending_rows"]
	if !ok {
		return nil
	}
	t := &tile{Label: "Pending rows", Value: number(rows), Note: number(totals["failed_rows"]) + " failed"}
	if rows >= pendingCountLimit {
		t.Value += "+"
	}
	if totals["failed_rows"] > 0 {
		t.Tone = warn
	}
	return t
}

func (s source) Poison() tile {
	totals := s.Trend.figures.totals
	t := tile{
		Label: "Poison rows", Value: number(totals["poison_total"]),
		Note: quantity(int(totals["dead_letters_total"]), "dead letter") + ", " +
			quantity(s.Sink.ParkedKeys, "parked key"),
	}
	if totals["poison_total"] == 0 && s.Sink.ParkedKeys > 0 { // parked before a restart
		t.Label, t.Value = "Parked keys", number(float64(s.Sink.ParkedKeys))
	}
	if t.Value != "0" {
		t.Tone = warn
	}
	return t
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
