package status

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// Audit says how far rows have been read back from Kafka.
type Audit struct {
	Summary string `json:"summary"` // such as "verified through 10:42:07, 0 missing"
	// Verified is set if a pass has ended, all tables were read, and no row is missing, unknown or updated. Dead letters
	// and skipped rows are accounted for: they are in Status.Problems.
	Verified bool `json:"verified"`
	// Clean is like Verified, but accepts tables of which only the binlog is read.
	Clean bool `json:"clean"`
	// Sampling is set if the last pass with rows has read only the keys of some from their tables. It has still compared
	// the INSERT of each with its record.
	Sampling bool `json:"sampling"`
	// Through is the commit time up to which rows were checked; zero before the first pass has ended. None of those
	// committed after Since is missing or unknown.
	Since      time.Time `json:"since,omitzero"`
	Through    time.Time `json:"through,omitzero"`
	LagSeconds float64   `json:"lag_seconds"`
	// Checked and Repaired count rows since the audit was turned on.
	Checked  int64 `json:"checked"`
	Repaired int64 `json:"repaired"`
	// Missing counts the missing and different rows of the audit's open possible losses.
	Missing int64 `json:"missing"`
	// Unknown counts the rows that could not be checked, until a day has passed without one.
	Unknown int64        `json:"unknown"`
	Error   string       `json:"error,omitempty"`  // why the last pass failed
	Tables  []AuditTable `json:"tables,omitempty"` // at most 100, those that are not covered first
	// Warnings become part of Status.Problems.
	Warnings []problem.Problem `json:"-"`
	// Qualified begins Summary while other problems keep rows from Kafka, so it does not read as all clear.
	Qualified string `json:"-"`
}

// Qualify rewrites the summary if list has rows that are not in Kafka, so that the summary does not read as all clear.
func (a *Audit) Qualify(list []problem.Problem) {
	var updates, others int64
	var doubted, waiting bool
	for _, p := range list {
		switch traits := problem.TraitsOf(p.Code); {
		case traits.Missing == problem.UpdatesMissing:
			updates += p.Rows.Count
		case traits.Missing == problem.RowsMayBeMissing:
			doubted = doubted || p.Reason != string(loss.Audit) // the summary counts the audit's own findings
		case traits.Stop != 0: // the problem itself says how many rows wait
			waiting = waiting || p.Rows.Count > 0
		default:
			others += p.Rows.Count
		}

		if p.Code == problem.RowsUpdated { // RowsFilled is only a guess
			a.Verified, a.Clean = false, false
		}
	}

	var clauses []string
	if updates > 0 {
		clauses = append(clauses, fmt.Sprintf("%d updated and not published", updates))
	}
	if waiting {
		clauses = append(clauses, "some rows are waiting to be published")
	}
	if others > 0 {
		clauses = append(clauses, quote.Count(others, "row")+" not in Kafka")
	} else if doubted {
		clauses = append(clauses, "rows may be missing")
	}
	if len(clauses) > 0 {
		a.Summary = cmp.Or(a.Qualified, "checked") + ", " + strings.Join(clauses, ", ")
	}
}

// AuditTable says where the audit finds the rows of a table.
type AuditTable struct {
	Table    string `json:"table"`
	Covered  bool   `json:"covered"`
	Coverage string `json:"coverage"`
	// BinlogOnly is set if the table itself is not read, so that a row which bypasses the binlog goes unnoticed.
	BinlogOnly bool `json:"binlog_only,omitempty"`
}
