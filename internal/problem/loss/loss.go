// Package loss describes possible losses. A possible loss records that committed rows may be missing from Kafka, for
// example because MySQL purged binlogs before the relay had read them. The checkpoint stores each loss until `fix` or
// an operator dismisses it, and `verify` uses the loss's period, tables and ids to look for the missing rows.
//
// A checkpoint must stay small, so similar losses are merged. A merged loss may cover more rows than are missing, but
// never fewer. For example, two losses with the same reason, for 10:00 to 10:05 and for 10:05:30 to 10:10, become one
// loss for 10:00 to 10:10.
package loss

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/support/stable"
)

// Reason is the kind of a possible loss. Its values are stored in checkpoints and used as metric labels.
type Reason string

const (
	Purged         Reason = "purged"          // unread binlogs were purged, and the relay continued without them
	Skipped        Reason = "skipped"         // the skip command or a policy skipped transactions without reading them
	BinlogReset    Reason = "binlog_reset"    // the server was reset or restored, or its binlog diverged in a failover
	OtherServer    Reason = "other_server"    // the relay continued on an unrelated server
	Unlogged       Reason = "unlogged"        // a server's binlog was off, or left out a watched table
	StartLatest    Reason = "start_latest"    // a start without a checkpoint did not publish the existing rows
	BeforeSnapshot Reason = "before_snapshot" // rows were deleted before a snapshot could read them
	UnwatchedTable Reason = "unwatched_table" // rows lost their rule before they were published
	KafkaTruncated Reason = "kafka_truncated" // a partition lost acknowledged records, or its topic was re-created
	KafkaCluster   Reason = "kafka_cluster"   // the configured brokers belong to a different cluster than before
	KafkaMarker    Reason = "kafka_marker"    // a broker may have dropped the commit marker of a Kafka transaction
	Audit          Reason = "audit"           // the audit found rows whose records are missing from Kafka or differ
	Unaudited      Reason = "unaudited"       // the audit could not check rows that the cleanup would delete next
)

// Reasons lists every Reason.
var Reasons = []Reason{
	Purged, Skipped, BinlogReset, OtherServer, Unlogged, StartLatest, BeforeSnapshot, UnwatchedTable,
	KafkaTruncated, KafkaCluster, KafkaMarker, Audit, Unaudited,
}

// Loss says which rows may be missing, and why. The period, Tables, Topics and Rows each narrow down those rows. An
// empty list never means "none": it means that nothing is known, so that any table, topic or row may be affected.
type Loss struct {
	// ID is set by List.Add. It changes when a merge makes the loss cover more rows, so that an operator who dismisses an
	// id cannot dismiss rows that were added after the operator last looked. The id is not recomputed when rows are
	// removed from the loss, or when its Rows are widened to save space, so it cannot be derived from the other fields.
	ID     string `json:"id"`
	Reason Reason `json:"reason"`
	// Detail says what happened, in one clause and without advice. It never contains a row's payload.
	Detail string `json:"detail"`
	// From and To bound the commit times of the rows. From is zero if it is unknown. If To is zero, List.Add sets it to
	// the current time.
	From time.Time `json:"from,omitzero"`
	To   time.Time `json:"to"`
	// Open is set if the cause still existed at To, so that rows committed later may be missing too.
	Open bool `json:"open,omitempty"`
	// Tables and Topics limit the loss to some tables and topics.
	Tables []string `json:"tables,omitempty"`
	Topics []string `json:"topics,omitempty"`
	// Rewind, if set, is a commit time to which the checkpoint can be set back, so that the relay publishes the newest of
	// the rows again, in order. It is set after a change to another Kafka cluster, which may be a lagging mirror.
	Rewind time.Time `json:"rewind,omitzero"`
	// Rows, if set, identifies all the affected rows by their ids, with one element for each table. An element is Wide if
	// its exact ids could not be kept, so that it also covers other rows. A checkpoint stores Rows separately from the
	// loss, in its envelope.
	Rows []Rows `json:"-"`
}

// OtherCluster returns the loss to record when the brokers' cluster id has changed. from and to are the two ids.
func OtherCluster(from, to string) Loss {
	return Loss{Reason: KafkaCluster, Detail: fmt.Sprintf("kafka.brokers led to cluster %q and now leads to %q", from, to)}
}

// List is a bounded list of possible losses, oldest first. It is immutable: its exported methods return a new list.
type List []Loss

const (
	maxLosses = 16  // exceeds the number of reasons, so a full list always has two losses that can be merged
	maxNames  = 20  // the limit for Tables and for Topics; a longer list is emptied, which means "any"
	maxDetail = 400 // the length in bytes at which Detail is cut off
	// mergeGap is the longest time between two losses with the same reason at which they are always merged.
	mergeGap = time.Minute
)

// Add returns the list with l added. Losses with the same reason are merged if they are at most mergeGap apart. If the
// list is too long, the closest losses with the same reason are merged even if they are further apart. Only From and To
// decide how far apart two losses are, even if one is Open. The merged loss takes the place of the older one.
func (s List) Add(l Loss, now time.Time) List {
	// Round the period outwards to whole seconds.
	l.To = cmp.Or(l.To, now).UTC().Add(time.Second - 1).Truncate(time.Second)
	l.From = l.From.UTC().Truncate(time.Second)
	if l.From.After(l.To) { // the MySQL server's clock is ahead of the relay's clock
		l.To = l.From
	}

	if len(l.Detail) > maxDetail {
		l.Detail = l.Detail[:maxDetail] + "..."
	}
	l.Detail = strings.ToValidUTF8(l.Detail, "?")

	// Merging l with itself normalizes its fields and computes its id.
	out := append(slices.Clone(s), merge(l, l))
	for {
		i, j, gap := out.closestPair()
		shouldMerge := i != j && (gap <= mergeGap || len(out) > maxLosses)
		if !shouldMerge {
			// If the row ids would not fit into a checkpoint, make some Rows Wide. Older losses get the space first.
			out.widenRowsToFit()
			return out
		}

		out[i] = merge(out[i], out[j])
		out = slices.Delete(out, j, j+1)
	}
}

// AddAs is like Add, but keeps an id that operators have already seen. For example, skipping a halt records a loss
// under the id of the halt. The loss that covers l, whether new or merged, has that id until it grows again.
func (s List) AddAs(id string, l Loss, now time.Time) List {
	out := s.Add(l, now)
	// The loss that covers l has l's reason and an id that s did not have. There is none if s already covered l. The given
	// id is used only if no loss has it yet, so that ids stay unique.
	i := slices.IndexFunc(out, func(changed Loss) bool { return changed.Reason == l.Reason && !s.Has(changed.ID) })
	if i >= 0 && id != "" && !out.Has(id) {
		out[i].ID = id
	}
	return out
}

// ExpectedID returns the id that Add gives l if l is not merged with another loss. It returns "" if l.To is zero,
// because the id can then depend on when Add is called.
func (l Loss) ExpectedID() string {
	if l.To.IsZero() {
		return ""
	}
	return List{}.Add(l, l.To)[0].ID
}

// Without returns the list without the loss that has the given id.
func (s List) Without(id string) List {
	return slices.DeleteFunc(slices.Clone(s), func(l Loss) bool { return l.ID == id })
}

// Has reports whether the list has a loss with the given id.
func (s List) Has(id string) bool {
	return slices.ContainsFunc(s, func(l Loss) bool { return l.ID == id })
}

// Select returns the loss that has the given id. If idOrReason is a reason instead, Select returns a single loss that
// covers all losses with that reason. If there are several, the result has a new id, which the list may not have.
func (s List) Select(idOrReason string) (selected Loss, found bool) {
	for _, l := range s {
		switch {
		case l.ID != idOrReason && string(l.Reason) != idOrReason: // not selected
		case found:
			selected = merge(selected, l)
		default:
			selected, found = l, true
		}
	}
	return selected, found
}

// Equal reports whether both lists have the same losses. It compares the numbers of rows as well as the ids, because
// WithoutPart removes rows from a loss without changing its id.
func (s List) Equal(other List) bool {
	return slices.EqualFunc(s, other, func(a, b Loss) bool {
		return a.ID == b.ID && countRows(a.Rows) == countRows(b.Rows)
	})
}

// closestPair returns the indexes i < j of the two losses that have the same reason and the least time between their
// periods. gap is that time, and is negative if the periods overlap. If no two losses share a reason, i equals j.
func (s List) closestPair() (i, j int, gap time.Duration) {
	for b := range s {
		for a := range b {
			between := max(s[a].From.Sub(s[b].To), s[b].From.Sub(s[a].To))
			if s[a].Reason == s[b].Reason && (i == j || between < gap) {
				i = a
				j = b
				gap = between
			}
		}
	}
	return i, j, gap
}

// merge returns a loss that covers all rows of a and b, with a newly computed id. It keeps the reason and the detail of
// a. A zero From is earlier than any other time, so an unknown start stays unknown.
func merge(a, b Loss) Loss {
	const more = " (and similar events)"
	// If b describes a different event, say so with a suffix, which is added only once.
	if first := strings.TrimSuffix(a.Detail, more); first != b.Detail && a.Detail != b.Detail {
		a.Detail = first + more
	}

	if b.From.Before(a.From) {
		a.From = b.From
	}
	if b.To.After(a.To) {
		a.To = b.To
	}
	// Keep the earlier of the two times. A zero Rewind is not set, and so does not count as earlier.
	if a.Rewind.IsZero() || !b.Rewind.IsZero() && b.Rewind.Before(a.Rewind) {
		a.Rewind = b.Rewind
	}
	a.Rewind = a.Rewind.UTC().Truncate(time.Second)

	a.Tables, a.Topics = union(a.Tables, b.Tables), union(a.Topics, b.Topics)
	end := a.To.Unix()
	a.Open = a.Open || b.Open
	if a.Open { // an open loss already covers later rows, so a later To must not change its id
		end = 0
	}
	// Like union, mergeRows returns an empty list ("any row") if either list is empty or there are too many tables.
	a.Rows = mergeRows(a.Rows, b.Rows)

	// The id is a hash of the fields that determine which rows the loss covers. Detail is left out, so a repeated event
	// that adds no rows keeps the id. verifyFlags is the text of a table's name, key columns and row ids.
	text := fmt.Appendf(nil, "%s %d %d [%s] [%s]%s",
		a.Reason, a.From.Unix(), end, stable.QuoteAll(a.Tables...), stable.QuoteAll(a.Topics...), a.RewindCommand())
	for _, rows := range a.Rows {
		text = append(text, rows.verifyFlags()...)
	}
	sum := sha256.Sum256(text)
	a.ID = fmt.Sprintf("%x", sum[:4])
	return a
}

// union merges two lists of tables or topics. An empty list means "any", so the result is empty if either list is
// empty. The result is also empty if it would have more than maxNames names.
func union(a, b []string) []string {
	names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
	if len(a) == 0 || len(b) == 0 || len(names) > maxNames {
		return nil
	}
	return names
}

// EndedBefore reports whether all rows of the loss were committed before t.
func (l Loss) EndedBefore(t time.Time) bool { return !l.Open && l.To.Before(t) }

// String says what happened and which rows may be missing.
func (l Loss) String() string {
	rows := "rows"
	if len(l.Tables) > 0 {
		rows += " of " + strings.Join(l.Tables, ", ")
	}

	switch {
	case l.Open && l.From.IsZero(): // the period has neither a start nor an end
	case l.Open:
		rows += " committed since " + l.From.Format(time.RFC3339)
	case l.From.IsZero():
		rows += " committed before " + l.To.Format(time.RFC3339)
	default:
		rows += " committed from " + l.From.Format(time.RFC3339) + " to " + l.To.Format(time.RFC3339)
	}

	return l.Detail + "; " + rows + " may be missing from " + cmp.Or(strings.Join(l.Topics, ", "), "Kafka")
}

// RewindCommand returns the command that sets the checkpoint back to l.Rewind, or "" if Rewind is not set.
func (l Loss) RewindCommand() string {
	if l.Rewind.IsZero() {
		return ""
	}
	return "outbox-relay checkpoint set --time " + l.Rewind.Format(time.RFC3339)
}

// VerifyCommand returns the command that looks for the missing rows, without flags such as --config. Without Rows, the
// command selects the rows by time. If Rows has a short list of ids in one table and is not Wide, the command also
// includes those ids. Otherwise the command refers to the loss by its id, and `verify` reads the ids from the
// checkpoint.
func (l Loss) VerifyCommand() string {
	command := "outbox-relay verify --since " + l.Since().Format(time.RFC3339)
	switch {
	case len(l.Rows) == 0:
		return command
	case len(l.Rows) == 1 && !l.Rows[0].Wide && len(l.Rows[0].verifyFlags()) <= maxPrintedFlagBytes:
		return command + l.Rows[0].verifyFlags()
	}
	return "outbox-relay verify --loss " + l.ID
}

// Since returns From. If From is unknown, it returns the Unix epoch, which is before all rows.
func (l Loss) Since() time.Time { return cmp.Or(l.From, time.Unix(0, 0)).UTC() }

// Explains reports whether l is the cause of other, a loss that the audit has reported. For example, after binlogs were
// purged, the audit finds that rows from the purged period are missing. The relay then shows other as an effect of l.
// Only reasons and periods are compared, so other may also have rows that l does not cover.
//
// Lost binlogs explain both missing rows (Audit) and unchecked rows (Unaudited), because the audit cannot read those
// binlogs either. Lost records explain only missing rows.
func (l Loss) Explains(other Loss) bool {
	beginsWithin := !other.From.Before(l.From) && !other.From.After(l.To)
	if l.OfBinlogs() {
		return beginsWithin && (other.Reason == Audit || other.Reason == Unaudited)
	}

	// When Kafka has lost records, l has no known start, so every old loss from the audit would begin within l. Only
	// losses that reach into the last hour of l, or beyond it, are therefore attributed to l.
	ofRecords := l.Reason == KafkaTruncated || l.Reason == KafkaMarker
	recent := !other.EndedBefore(l.To.Add(-time.Hour))
	return ofRecords && beginsWithin && recent && other.Reason == Audit
}

// OfBinlogs reports whether the loss means that binlogs are gone, so that neither the relay nor the audit can read
// them.
func (l Loss) OfBinlogs() bool {
	return l.Reason == Purged || l.Reason == BinlogReset || l.Reason == OtherServer
}

// IsTruncationOfAnyTopic reports whether l says that Kafka has lost records, without being limited to particular
// topics.
func IsTruncationOfAnyTopic(l Loss) bool { return l.Reason == KafkaTruncated && len(l.Topics) == 0 }

// OfPublishedRows reports whether the loss concerns rows that the relay has read and published, but that Kafka may not
// have kept. The other losses concern rows that the relay may never have read.
func (l Loss) OfPublishedRows() bool {
	return slices.Contains([]Reason{KafkaTruncated, KafkaCluster, KafkaMarker, Audit, Unaudited}, l.Reason)
}

// Covers reports whether l has the same reason as other and includes the period from other.From to other.To. A loss
// gets a new id when it grows, so callers use Covers to recognize a loss that they have seen earlier. Covers ignores
// tables, topics, rows and other.Open, so it does not prove that l has all the rows of other.
func (l Loss) Covers(other Loss) bool {
	return l.Reason == other.Reason && !l.From.After(other.From) && !l.EndedBefore(other.To)
}
