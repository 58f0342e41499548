package audit

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

const (
	maxShownTables = 100
	// A row is audited within two delays. The audit is behind once it needs three, and behindAfter more.
	behindAfter = 5 * time.Minute
)

// Status implements relay.Auditor.
func (a *Auditor) Status() relay.AuditStatus {
	a.mu.Lock()
	s, tables, waiting, err, repairing := a.state, a.tables, a.waiting, a.err, a.repairing
	a.mu.Unlock()
	// A pass records and settles its losses before it changes the state, so they must be read after it.
	open, holds, now := len(a.findings()) > 0, a.holds(), time.Now()

	unknown, lag := s.Unknown.current(now), max(now.Sub(cmp.Or(s.Through, a.created)), 0)
	st := relay.AuditStatus{
		Since: s.Since.UTC(), LagSeconds: lag.Seconds(), Checked: s.Checked, Repaired: s.Repaired, Unknown: unknown.Rows,
		Error: relay.Sentence(err),
	}
	if s.Passes > 0 {
		st.Through = s.Through.UTC()
	}
	if open {
		st.Missing = max(s.Missing+repairing, 1)
	}
	blind := slices.DeleteFunc(slices.Clone(tables), func(t relay.AuditTable) bool { return t.Covered })
	unread := slices.DeleteFunc(slices.Clone(tables), func(t relay.AuditTable) bool { return !t.BinlogOnly })
	read := slices.DeleteFunc(slices.Clone(tables), func(t relay.AuditTable) bool { return !t.Covered || t.BinlogOnly })
	st.Tables = slices.Concat(blind, unread, read)[:min(len(tables), maxShownTables)]
	st.Clean = s.Passes > 0 && len(tables) > 0 && len(blind) == 0 && st.Unknown == 0 && len(holds) == 0
	st.Verified = st.Clean && len(unread) == 0
	st.Summary = summary(&st, len(blind), now)
	if len(unread) > 0 {
		st.Summary += fmt.Sprintf(", tables seen only in the binlog: %d", len(unread))
	}

	held := ""
	if a.o.Deletes {
		held = "; published rows are not deleted meanwhile"
	}
	warn := func(format string, args ...any) {
		st.Warnings = append(st.Warnings, quote.Terminal(fmt.Sprintf(format, args...)))
	}
	if err != nil {
		warn("the audit cannot run: %s%s", st.Error, held)
	} else if lag > 3*a.o.Delay+behindAfter {
		warn("the audit is %v behind, and waits for %s%s", lag.Round(time.Second), cmp.Or(waiting, "its pass to end"), held)
	}
	if len(blind) > 0 && a.o.Deletes {
		warn("table %s is %s; retention keeps the rows of such a table", blind[0].Table, blind[0].Coverage)
	}
	if len(holds) > 0 && a.o.Deletes {
		warn("published rows are not deleted until possible loss %s is dismissed", holds[0].ID)
	}
	if open && s.RepairStopped != "" {
		warn("the audit repairs nothing more until its possible losses are dismissed: %s", s.RepairStopped)
	}
	if unknown.Rows > 0 {
		warn("the audit could not check at least %d rows (%s); to look for them, run: %s",
			unknown.Rows, unknown.Why, a.o.Advise(loss.Loss{From: unknown.From.UTC()}.VerifyCommand()))
	}
	return st
}

func summary(st *relay.AuditStatus, blind int, now time.Time) string {
	layout := time.TimeOnly
	if now.Sub(st.Through) > 12*time.Hour {
		layout = time.DateTime
	}
	text := "checked"
	if st.Verified {
		text = "verified"
	}
	text += " through " + st.Through.Format(layout+" UTC")
	if st.Through.IsZero() || blind == len(st.Tables) && blind > 0 {
		text = "nothing verified yet"
	}
	if !st.Through.IsZero() || st.Missing > 0 {
		text += fmt.Sprintf(", %d missing", st.Missing)
	}
	if st.Unknown > 0 {
		text += fmt.Sprintf(", %d unknown", st.Unknown)
	}
	if blind > 0 {
		text += fmt.Sprintf(", tables not covered: %d", blind)
	}
	return text
}

func describe(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("outbox_relay_audit_"+name, help, nil, nil)
}

var (
	checkedDesc  = describe("checked_rows_total", "Rows that the audit has looked for in Kafka.")
	repairedDesc = describe("repaired_rows_total", "Missing and different rows that the audit has published.")
	missingDesc  = describe("missing_rows", "Missing and different rows of the audit's open possible losses.")
	unknownDesc  = describe("unknown_rows", "Rows that the audit could not check, until a day has passed without one.")
	lagDesc      = describe("lag_seconds", "Age of the oldest commit that may not be audited yet.")
	delayDesc    = describe("delay_seconds", "The value of audit.delay. The lag is normally one to two times this.")
)

// Describe implements prometheus.Collector.
func (a *Auditor) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(a, ch) }

// Collect implements prometheus.Collector.
func (a *Auditor) Collect(ch chan<- prometheus.Metric) {
	st := a.Status()
	ch <- prometheus.MustNewConstMetric(checkedDesc, prometheus.CounterValue, float64(st.Checked))
	ch <- prometheus.MustNewConstMetric(repairedDesc, prometheus.CounterValue, float64(st.Repaired))
	ch <- prometheus.MustNewConstMetric(missingDesc, prometheus.GaugeValue, float64(st.Missing))
	ch <- prometheus.MustNewConstMetric(unknownDesc, prometheus.GaugeValue, float64(st.Unknown))
	ch <- prometheus.MustNewConstMetric(lagDesc, prometheus.GaugeValue, st.LagSeconds)
	ch <- prometheus.MustNewConstMetric(delayDesc, prometheus.GaugeValue, a.o.Delay.Seconds())
}
