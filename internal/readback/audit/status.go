package audit

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// This file reports the state of the Auditor. Status builds the audit's part of "outbox-relay status", including its
// problems, and Collect exports the same numbers to Prometheus. Neither changes anything.
//
// A row is "missing" if it is absent from Kafka or its record differs, and "unknown" if the audit could not check it.
// The audit reports missing rows as a possible loss, which stays open until it is resolved or dismissed.

const (
	maxShownTables = 100
	// lagWarningMargin is how far the lag may exceed three times audit.delay before Status warns. A row is normally
	// audited within twice audit.delay.
	lagWarningMargin = 5 * time.Minute
)

// Status returns the audit's progress and its problems. It does no I/O.
func (a *Auditor) Status() status.Audit {
	a.mu.Lock()
	// s is the progress as of the last completed pass, so it does not count the missing rows that the current pass has
	// reported (newlyMissing). There are two times up to which rows have been audited:
	//   - s.Through advances with each pass, even if a table is failing. It is shown as the progress, and decides
	//     whether the audit is reported as behind. A failing table has a problem of its own.
	//   - through stays at the point where a failing table was left. It gives LagSeconds.
	//
	// Both are zero until the audit's first start has succeeded. A lag then counts from the creation of the Auditor.
	s, tables, waiting, err, newlyMissing := a.state, a.tables, a.waitingFor, a.err, a.missingInPass
	through, sampling := a.auditedThrough(), a.sampling
	a.mu.Unlock()

	// Read the possible losses after the state. A pass reports missing rows before it advances the state, so in this order
	// a period is never shown as audited without the loss that was found in it.
	hasOpenLoss, blockingLosses, now := len(a.missingRowLosses()) > 0, a.lossesBlockingCleanup(), time.Now()

	// unknown counts no rows if an operator has dismissed them, or if a day has passed without a new unknown row.
	unknown, lag := a.reportableUnknown(s.Unknown, now), max(now.Sub(cmp.Or(through, a.created)), 0)
	st := status.Audit{
		Since: s.Since.UTC(), LagSeconds: lag.Seconds(), Checked: s.Checked, Repaired: s.Repaired,
		Error: status.Sentence(err), Sampling: sampling,
		// An unreadable binlog may hide rows, so the count that the alert and Clean depend on must not be 0 then.
		Unknown: max(unknown.knownRows(), min(unknown.UnreadParts, 1)),
	}
	// The first start sets s.Through without checking any rows, and does not count as a pass.
	if s.Passes > 0 {
		st.Through = s.Through.UTC()
	}
	// Only a later pass resets s.Missing, so the count is shown only while a loss is open. An open loss is never shown
	// as "0 missing", even if the state has not counted its rows.
	if hasOpenLoss {
		st.Missing = max(s.Missing+newlyMissing, 1)
	}

	// The list of tables may be cut off, so the least covered tables come first.
	uncovered := slices.DeleteFunc(slices.Clone(tables), func(t status.AuditTable) bool { return t.Covered })
	binlogOnly := slices.DeleteFunc(slices.Clone(tables), func(t status.AuditTable) bool { return !t.BinlogOnly })
	read := slices.DeleteFunc(slices.Clone(tables), func(t status.AuditTable) bool { return !t.Covered || t.BinlogOnly })
	st.Tables = slices.Concat(uncovered, binlogOnly, read)[:min(len(tables), maxShownTables)]

	// Clean means that no row is missing or unknown. Verified also requires that every table was read directly, because a
	// row that bypasses the binlog is noticed only then.
	coversAllTables := len(tables) > 0 && len(uncovered) == 0 && a.failingTables.Len() == 0
	st.Clean = s.Passes > 0 && coversAllTables && st.Unknown == 0 && len(blockingLosses) == 0
	st.Verified = st.Clean && len(binlogOnly) == 0
	// "0 missing" is left out until a pass has been completed.
	st.Summary = formatSummary(&st, st.Verified, len(tables), len(uncovered), len(binlogOnly), now,
		!st.Through.IsZero() || st.Missing > 0)
	// Qualified is an alternative summary that never says "verified". The relay shows it while other problems keep rows
	// from Kafka.
	const notVerified = false
	st.Qualified = formatSummary(&st, notVerified, len(tables), len(uncovered), len(binlogOnly), now, st.Missing > 0)

	// Collect the problems. The cleanup waits for the audit, so they also say that rows are not being deleted. Following
	// lists a problem under its cause, if that cause is an open problem too.
	cleanupNote := ""
	if a.opts.Deletes {
		cleanupNote = "; published rows are not deleted in the meantime"
	}
	warn := func(p problem.Problem) { st.Warnings = append(st.Warnings, p) }
	if err != nil {
		failing := problem.From(problem.AuditFailing, err).After("the audit cannot run: ")
		failing.What += cleanupNote
		causes := problem.Outages
		if mysqlconn.Denied(err) { // the marker reads the same table, and may already report the cause
			causes = append(slices.Clip(causes), problem.TableFailing)
		}
		warn(failing.Following(causes, "the audit is waiting"+cleanupNote))
	} else if lag := now.Sub(cmp.Or(s.Through, a.created)); lag > 3*a.opts.Delay+lagWarningMargin {
		warn(behindProblem(lag, waiting, cleanupNote).Following(problem.Stops, "the audit is waiting"+cleanupNote))
	}

	st.Warnings = append(st.Warnings,
		a.failingTables.Problems("cannot audit", "its new rows are not audited"+cleanupNote)...)
	// A table that the audit cannot cover is a problem only if the cleanup waits for it.
	if len(uncovered) > 0 && a.opts.Deletes && !a.opts.ReleasesUncovered {
		warn(problem.Problem{
			Code: problem.AuditUnknown, Reason: "not_covered",
			What: fmt.Sprintf("table %s is %s; the relay does not delete the published rows of such a table",
				uncovered[0].Table,
				uncovered[0].Coverage),
		})
	}

	ofLoss := []problem.Code{problem.PossibleLoss}
	if len(blockingLosses) > 0 && a.opts.Deletes {
		warn(problem.New(problem.RetentionFailing,
			"published rows are not deleted until possible loss "+blockingLosses[0].ID+" is resolved").Following(ofLoss, ""))
	}
	if hasOpenLoss && s.RepairStopped != "" {
		warn(problem.New(problem.AuditFailing,
			"the audit has stopped repairing rows until its possible losses are dismissed: "+
				s.RepairStopped).Following(ofLoss, ""))
	}

	// If an open possible loss explains the unknown rows, they are listed as its effect.
	if unknown.Rows > 0 {
		p := unknownProblem(unknown.knownRows(), unknown.Why, unknown.From.UTC())
		p.ID = unknown.id()
		if slices.ContainsFunc(a.relay.Losses(), func(l loss.Loss) bool { return a.lossCoversUnknown(l, unknown) }) {
			p = p.Following(ofLoss, "")
		}
		warn(p)
	}

	return st
}

// behindProblem describes an audit that is lagging although no pass has failed. waiting says what the audit is waiting
// for, and is empty if the audit is working.
func behindProblem(lag time.Duration, waiting, cleanupNote string) problem.Problem {
	behind := fmt.Sprintf("the audit is %s behind, and ", quote.Span(lag))
	if waiting != "" {
		return problem.New(problem.AuditFailing, behind+"is waiting for "+waiting+cleanupNote)
	}
	return problem.New(problem.AuditFailing, behind+"is catching up"+cleanupNote,
		problem.Do("wait for the audit to catch up; if it stays behind, check the load on MySQL, Kafka and the relay"))
}

// unknownProblem describes what the audit could not check. rows is 0 if that is only a part of the binlog.
func unknownProblem(rows int64, why string, from time.Time) problem.Problem {
	what := fmt.Sprintf("at least %s (%s)", quote.Count(rows, "row"), why)
	if rows == 0 {
		what = "the rows in " + why
	}
	return problem.Problem{
		Code: problem.AuditUnknown, Rows: problem.Rows{From: from},
		What: "the audit could not check " + what,
		Steps: problem.Steps{problem.Run(problem.Find, "to look for those rows in Kafka, run",
			loss.Loss{From: from}.VerifyCommand())},
	}
}

// formatSummary returns a line such as "verified through 09:59:39 UTC, 0 missing". The line says "checked" instead
// unless verified is set. total, uncovered and binlogOnly count all tables, even those that st.Tables omits. The count
// of missing rows is included only if withMissing is set.
func formatSummary(st *status.Audit, verified bool, total, uncovered, binlogOnly int, now time.Time,
	withMissing bool) string {
	layout := time.TimeOnly
	if now.Sub(st.Through) > 12*time.Hour {
		layout = time.DateTime
	}

	text := "checked"
	if verified {
		text = "verified"
	}
	text += " through " + st.Through.Format(layout+" UTC")
	// No pass has been completed, or the audit covers none of the tables.
	if st.Through.IsZero() || uncovered == total && uncovered > 0 {
		text = "nothing verified yet"
	}

	if withMissing {
		text += fmt.Sprintf(", %d missing", st.Missing)
	}
	if st.Unknown > 0 {
		text += fmt.Sprintf(", %d unknown", st.Unknown)
	}
	if uncovered > 0 {
		text += fmt.Sprintf(", tables not covered: %d", uncovered)
	}
	if binlogOnly > 0 {
		text += fmt.Sprintf(", tables seen only in the binlog: %d", binlogOnly)
	}
	return text
}

func newMetricDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("outbox_relay_audit_"+name, help, nil, nil)
}

var (
	checkedDesc    = newMetricDesc("checked_rows_total", "Rows that the audit has looked for in Kafka.")
	digestRowsDesc = newMetricDesc("digest_rows_total",
		"Checked rows that the audit has verified by digest alone. Unlike the checked rows, it restarts at 0.")
	repairedDesc = newMetricDesc("repaired_rows_total", "Missing and different rows that the audit has published.")
	missingDesc  = newMetricDesc("missing_rows", "Missing and different rows of the audit's open possible losses.")
	unknownDesc  = newMetricDesc("unknown_rows",
		"Rows that the audit could not check, until a day has passed without one.")
	lagDesc   = newMetricDesc("lag_seconds", "Age of the oldest commit that may not be audited yet.")
	delayDesc = newMetricDesc("delay_seconds", "The value of audit.delay. The lag is normally one to two times this.")
)

// Describe implements prometheus.Collector.
func (a *Auditor) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(a, ch) }

// Collect implements prometheus.Collector.
func (a *Auditor) Collect(ch chan<- prometheus.Metric) {
	st := a.Status()
	a.mu.Lock()
	verifiedByDigest := a.verifiedByDigest
	a.mu.Unlock()

	ch <- prometheus.MustNewConstMetric(checkedDesc, prometheus.CounterValue, float64(st.Checked))
	ch <- prometheus.MustNewConstMetric(digestRowsDesc, prometheus.CounterValue, float64(verifiedByDigest))
	ch <- prometheus.MustNewConstMetric(repairedDesc, prometheus.CounterValue, float64(st.Repaired))
	ch <- prometheus.MustNewConstMetric(missingDesc, prometheus.GaugeValue, float64(st.Missing))
	ch <- prometheus.MustNewConstMetric(unknownDesc, prometheus.GaugeValue, float64(st.Unknown))
	ch <- prometheus.MustNewConstMetric(lagDesc, prometheus.GaugeValue, st.LagSeconds)
	ch <- prometheus.MustNewConstMetric(delayDesc, prometheus.GaugeValue, a.opts.Delay.Seconds())
}
