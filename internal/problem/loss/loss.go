// Package loss describes possible losses: records that rows may be missing from Kafka.
package loss

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Reason is the kind of a possible loss. It is stored, and is a metric label.
type Reason string

const (
	Purged         Reason = "purged"          // unread binlogs were purged, and the relay went on without them
	Skipped        Reason = "skipped"         // transactions were passed unread, by the skip command or a policy
	BinlogReset    Reason = "binlog_reset"    // the server's history was reset or restored, or diverged in a failover
	OtherServer    Reason = "other_server"    // the relay continued on an unrelated server
	Unlogged       Reason = "unlogged"        // a server's binlog was off, or left out a watched table
	StartLatest    Reason = "start_latest"    // a start without a checkpoint left out existing rows
	UnwatchedTable Reason = "unwatched_table" // the checkpoint has a table that this instance's rules lack
	KafkaTruncated Reason = "kafka_truncated" // a partition lost acknowledged records, or its topic was re-created
	KafkaCluster   Reason = "kafka_cluster"   // the configured brokers lead to another cluster
	KafkaMarker    Reason = "kafka_marker"    // a broker may have dropped the commit marker of a Kafka transaction
	Audit          Reason = "audit"           // the audit did not find rows in Kafka, or found other records for them
	Unaudited      Reason = "unaudited"       // the audit could not check rows that would be deleted next
)

// Reasons lists every Reason.
var Reasons = []Reason{
	Purged, Skipped, BinlogReset, OtherServer, Unlogged, StartLatest, UnwatchedTable,
	KafkaTruncated, KafkaCluster, KafkaMarker, Audit, Unaudited,
}

// Loss says which rows may be missing, and why.
type Loss struct {
	// ID is set by List.Add. It changes when the loss grows, so that nobody dismisses more than they have seen.
	ID     string `json:"id"`
	Reason Reason `json:"reason"`
	// Detail says what happened, in one clause without advice. It holds no payload.
	Detail string `json:"detail"`
	// From and To bound the commit times of the rows. From is zero if it is unknown. List.Add takes a zero To for now.
	From time.Time `json:"from,omitzero"`
	To   time.Time `json:"to"`
	// Open is set if the cause still held at To, so that later rows may be missing too.
	Open bool `json:"open,omitempty"`
	// Tables and Topics narrow the loss. Empty means any.
	Tables []string `json:"tables,omitempty"`
	Topics []string `json:"topics,omitempty"`
	// Rewind, if set, is a commit time from which the relay could publish the newest of the rows again, in order.
	Rewind time.Time `json:"rewind,omitzero"`
	// Rows, if set, names all of the rows. A checkpoint stores it apart, where older relays ignore it.
	Rows []Rows `json:"-"`
}

// OtherCluster returns the loss of a change from one Kafka cluster to another.
func OtherCluster(from, to string) Loss {
	return Loss{Reason: KafkaCluster, Detail: fmt.Sprintf("kafka.brokers led to cluster %q and now leads to %q", from, to)}
}

// List is a bounded set of possible losses, oldest first. It is immutable: its methods return another one.
type List []Loss

const (
	maxLosses = 16  // more than there are reasons, so that two can always be merged
	maxNames  = 20  // of tables or topics; a loss with more applies to any
	maxDetail = 400 // bytes
	// mergeGap is how close in time two losses of one reason must be to become one.
	mergeGap = time.Minute
)

// Add returns the list with l, merged into a similar loss if there is one.
func (s List) Add(l Loss, now time.Time) List {
	l.To = cmp.Or(l.To, now).UTC().Add(time.Second - 1).Truncate(time.Second)
	l.From = l.From.UTC().Truncate(time.Second)
	if l.From.After(l.To) { // the server's clock is ahead
		l.To = l.From
	}
	if len(l.Detail) > maxDetail {
		l.Detail = l.Detail[:maxDetail] + "..."
	}
	l.Detail = strings.ToValidUTF8(l.Detail, "?")
	out := append(slices.Clone(s), merge(l, l))
	for {
		i, j, gap := out.closestPair()
		shouldMerge := i != j && (gap <= mergeGap || len(out) > maxLosses)
		if !shouldMerge {
			out.widenRowsToFit()
			return out
		}
		out[i] = merge(out[i], out[j])
		out = slices.Delete(out, j, j+1)
	}
}

// AddAs is Add for a loss that operators already know by an id. The loss that covers it has that id until it grows.
func (s List) AddAs(id string, l Loss, now time.Time) List {
	out := s.Add(l, now)
	i := slices.IndexFunc(out, func(changed Loss) bool { return changed.Reason == l.Reason && !s.Has(changed.ID) })
	if i >= 0 && id != "" && !out.Has(id) {
		out[i].ID = id
	}
	return out
}

// ExpectedID returns the id that Add gives l if it merges it with no other, or "" if that depends on the time.
func (l Loss) ExpectedID() string {
	if l.To.IsZero() {
		return ""
	}
	return List{}.Add(l, l.To)[0].ID
}

// Without returns the list without the loss of that id.
func (s List) Without(id string) List {
	return slices.DeleteFunc(slices.Clone(s), func(l Loss) bool { return l.ID == id })
}

// Has reports whether a loss has that id.
func (s List) Has(id string) bool {
	return slices.ContainsFunc(s, func(l Loss) bool { return l.ID == id })
}

// Select returns the loss with an id, or one that covers all losses of a reason.
func (s List) Select(idOrReason string) (selected Loss, found bool) {
	for _, l := range s {
		switch {
		case l.ID != idOrReason && string(l.Reason) != idOrReason:
		case found:
			selected = merge(selected, l)
		default:
			selected, found = l, true
		}
	}
	return selected, found
}

// Equal reports whether both lists hold the same losses.
func (s List) Equal(other List) bool {
	return slices.EqualFunc(s, other, func(a, b Loss) bool {
		return a.ID == b.ID && countRows(a.Rows) == countRows(b.Rows) // see WithoutPart
	})
}

// closestPair returns the two losses of one reason with the least time between them, or i == j if there are none.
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

// merge returns a loss that covers a and b.
func merge(a, b Loss) Loss {
	const more = " (and similar events)"
	if first := strings.TrimSuffix(a.Detail, more); first != b.Detail && a.Detail != b.Detail {
		a.Detail = first + more
	}
	if b.From.Before(a.From) {
		a.From = b.From
	}
	if b.To.After(a.To) {
		a.To = b.To
	}
	if a.Rewind.IsZero() || !b.Rewind.IsZero() && b.Rewind.Before(a.Rewind) {
		a.Rewind = b.Rewind
	}
	a.Rewind = a.Rewind.UTC().Truncate(time.Second)
	a.Tables, a.Topics = union(a.Tables, b.Tables), union(a.Topics, b.Topics)
	end := a.To.Unix()
	a.Open = a.Open || b.Open
	if a.Open { // a later To adds no rows
		end = 0
	}
	a.Rows = mergeRows(a.Rows, b.Rows)
	text := fmt.Appendf(nil, "%s %d %d %q %q%s", a.Reason, a.From.Unix(), end, a.Tables, a.Topics, a.RewindCommand())
	for _, rows := range a.Rows {
		text = append(text, rows.verifyFlags()...)
	}
	sum := sha256.Sum256(text)
	a.ID = fmt.Sprintf("%x", sum[:4])
	return a
}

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
	case l.Open && l.From.IsZero():
	case l.Open:
		rows += " committed since " + l.From.Format(time.RFC3339)
	case l.From.IsZero():
		rows += " committed before " + l.To.Format(time.RFC3339)
	default:
		rows += " committed from " + l.From.Format(time.RFC3339) + " to " + l.To.Format(time.RFC3339)
	}
	return l.Detail + "; " + rows + " may be missing from " + cmp.Or(strings.Join(l.Topics, ", "), "Kafka")
}

// RewindCommand returns the command that goes back to Rewind, or "".
func (l Loss) RewindCommand() string {
	if l.Rewind.IsZero() {
		return ""
	}
	return "outbox-relay checkpoint set --time " + l.Rewind.Format(time.RFC3339)
}

// VerifyCommand returns the command that looks for the missing rows, without the flags that select a relay.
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

// Since returns From, or a time before all rows if that is unknown.
func (l Loss) Since() time.Time { return cmp.Or(l.From, time.Unix(0, 0)).UTC() }

// Explains reports whether other is what the audit has found of l, a loss of binlogs or of records.
func (l Loss) Explains(other Loss) bool {
	beginsWithin := !other.From.Before(l.From) && !other.From.After(l.To)
	if l.OfBinlogs() {
		return beginsWithin && (other.Reason == Audit || other.Reason == Unaudited)
	}

	// A loss of records has no known beginning, so it would take in every old finding.
	ofRecords := l.Reason == KafkaTruncated || l.Reason == KafkaMarker
	recent := !other.EndedBefore(l.To.Add(-time.Hour))
	return ofRecords && beginsWithin && recent && other.Reason == Audit
}

// OfBinlogs reports whether binlogs are gone, for the audit as well as for the relay.
func (l Loss) OfBinlogs() bool {
	return l.Reason == Purged || l.Reason == BinlogReset || l.Reason == OtherServer
}

// IsTruncationOfAnyTopic reports whether l is a truncation that puts all topics in doubt.
func IsTruncationOfAnyTopic(l Loss) bool { return l.Reason == KafkaTruncated && len(l.Topics) == 0 }

// OfPublishedRows reports whether the doubt is about what Kafka has kept, and not about what the relay has read.
func (l Loss) OfPublishedRows() bool {
	return slices.Contains([]Reason{KafkaTruncated, KafkaCluster, KafkaMarker, Audit, Unaudited}, l.Reason)
}

// Covers reports whether l is other, or what has become of that by growing.
func (l Loss) Covers(other Loss) bool {
	return l.Reason == other.Reason && !l.From.After(other.From) && !l.EndedBefore(other.To)
}
