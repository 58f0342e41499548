package redrive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// Outbox is the tables whose rows have become dead letters.
//
// A dead letter does not hold its row's primary key. So each failed row is routed again, and counts as published if its
// record is that of a published dead letter. That also proves that the row has not been rewritten since.
type Outbox struct {
	Rows    *afterpublish.FailedRows
	Routes  router.Options
	Encoder relay.Encoder // may be nil
	// MarkDelay is how long the relay may take to mark the row of a dead letter as failed.
	MarkDelay time.Duration
}

// MarkResult counts what MarkRows did.
type MarkResult struct {
	Rows int // marked as published, or deleted
	// Unmatched dead letters were published through this Queue, and no failed row is known to be theirs.
	Unmatched int
	// Ambiguous rows have no id and stay failed: an equal record was published, but perhaps for another row.
	Ambiguous int
	// Unconfirmed rows stay failed: the group's offset is after their dead letters, but no receipt covers them.
	Unconfirmed int
}

// fingerprint is a hash of what a row and its dead letter have in common.
type fingerprint [16]byte

func fingerprintOf(table, topic string, key []byte, identity, valueHash string) fingerprint {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", strings.ToLower(table), topic, key, identity, valueHash))
	return fingerprint(sum[:])
}

// rowIdentityOf returns the identity that a record's headers give to its row; empty if there is none.
func rowIdentityOf(rec *router.Record) string {
	for _, h := range rec.Headers {
		if (h.Key == "id" || h.Key == "ce_id") && len(h.Value) > 0 {
			return "id " + string(h.Value)
		}
	}
	if isCloudEvent(rec.Value) {
		return "in the value"
	}
	return ""
}

// deadLetter is what matching needs of a dead letter.
type deadLetter struct {
	location                deadletter.Location
	position, table         string
	published, publishedNow bool  // fresh: by this Queue
	redrivenByOffset        bool  // by the group's offset, which alone does not prove that it was published
	alreadyMatched          bool  // it has finished its row
	hasNoRowID              bool  // nothing in it identifies its row
	timestamp               int64 // the rejected one, else -1: the topic may have replaced that of the dead letter itself
	headers                 headerHashes
	headerNames             []string // of the headers that it is published with
}

// headerHashes has the hashes of some headers, and of what chooses the partition.
type headerHashes []fingerprint

// runIDHeader of the debezium preset has another value in every process.
const runIDHeader = "__debezium.context.runId"

func hashHeaders(rec *router.Record) (set headerHashes) {
	for _, h := range rec.Headers {
		if h.Key == runIDHeader {
			continue
		}
		sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", h.Key, h.Value))
		set = append(set, fingerprint(sum[:]))
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %q", rec.Partition, rec.PartitionKey))
	return append(set, fingerprint(sum[:]))
}

func (s headerHashes) isMissing(header fingerprint) bool { return !slices.Contains(s, header) }

func headerNames(rec *router.Record) (names []string) {
	for _, h := range rec.Headers {
		if h.Key != router.PositionHeader {
			names = append(names, h.Key)
		}
	}
	return names
}

// candidateRow is a failed row with the headers that its dead letter must have.
type candidateRow struct {
	version         afterpublish.RowVersion
	requiredHeaders headerHashes
	allowedHeaders  []string // of the headers that its dead letter may have
	timestamp       int64    // -1 if it depends on the transaction
}

func (c candidateRow) matches(l deadLetter) bool {
	timestampFits := c.timestamp == l.timestamp || c.timestamp < 0 || l.timestamp < 0
	isUnexpected := func(name string) bool { return !slices.Contains(c.allowedHeaders, name) }
	return timestampFits && !slices.ContainsFunc(c.requiredHeaders, l.headers.isMissing) &&
		!slices.ContainsFunc(l.headerNames, isUnexpected)
}

// deadLetterIndex are the dead letters that have a complete record, in order.
type deadLetterIndex map[fingerprint][]deadLetter

func (q *Queue) readDeadLetters(ctx context.Context) (deadLetterIndex, error) {
	all := deadLetterIndex{}
	err := q.Read(ctx, kafka.Reading{All: true}, func(e *deadletter.Entry, message kafka.Letter) error {
		l := deadLetter{location: e.Location, position: e.Position, table: strings.ToLower(e.Table), timestamp: e.Timestamp}
		acked, alreadyMatched := q.AckStatus(message)
		l.redrivenByOffset, l.alreadyMatched = e.State == deadletter.Redriven, alreadyMatched
		l.published, l.publishedNow = acked != deadletter.NotAcked, acked == deadletter.AckedNow
		if rec, err := relay.Redrive(message.Record); err == nil {
			l.headers, l.headerNames = hashHeaders(rec), headerNames(rec)
		}
		identity := rowIdentityOf(message.Record)
		for _, prefix := range []string{"poll:", "snapshot:"} {
			if name, ok := strings.CutPrefix(e.Position, prefix); ok {
				identity = "row " + strings.TrimSuffix(name, "#0")
			}
		}
		l.hasNoRowID = identity == ""
		hashes := []string{cmp.Or(deadletter.HashOf(message.Record.Value), e.Hash)}
		if isCloudEvent(message.Record.Value) {
			hashes = append(hashes, hashWithoutTime(message.Record.Value))
		}
		for _, hash := range hashes {
			f := fingerprintOf(e.Table, e.Topic, message.Record.Key, identity, hash)
			all[f] = append(all[f], l)
		}
		return nil
	})
	return all, err
}

// allRowsArePublished reports whether so many rows with one fingerprint are all published. Such rows cannot be told apart, so the
// latest dead letter of every position must be published, and each row needs a position of its own.
func allRowsArePublished(equal []deadLetter, rows int) bool {
	published := map[string]bool{}
	for _, l := range equal {
		published[l.position] = l.published
	}
	for _, ok := range published {
		if !ok {
			return false
		}
	}
	return len(published) >= rows
}

// matchRows returns those of the rows with one fingerprint whose headers were published too, and their dead letters.
//
// An anonymous dead letter would fit every later row with the same record too. So it counts only once: in the run that
// has published it, and until its position is matched.
func matchRows(equal []deadLetter, rows []candidateRow, matched map[string]bool) (confirmed []afterpublish.RowVersion, used []deadLetter) {
	if !allRowsArePublished(equal, len(rows)) {
		return nil, nil
	}
	groups := map[string][]candidateRow{}
	for _, row := range rows {
		key := fmt.Sprintf("%x %q %d", row.requiredHeaders, row.allowedHeaders, row.timestamp)
		groups[key] = append(groups[key], row)
	}
	for _, group := range groups {
		var own []deadLetter
		for _, l := range equal {
			mayBeOfEarlierRow := l.hasNoRowID && (!l.publishedNow || matched[l.position])
			isAvailable := l.published && !l.alreadyMatched && !mayBeOfEarlierRow
			if isAvailable && group[0].matches(l) {
				own = append(own, l)
			}
		}
		if allRowsArePublished(own, len(group)) {
			for _, row := range group {
				confirmed = append(confirmed, row.version)
			}
			used = append(used, own...)
		}
	}
	return confirmed, used
}

// MarkRows finishes the failed rows of all published dead letters, including those of earlier runs. It connects to
// MySQL only if there are such dead letters. The result is valid with an error too.
func (q *Queue) MarkRows(ctx context.Context, o Outbox) (MarkResult, error) {
	matched := map[string]bool{} // by position
	result, err := q.markRowsOnce(ctx, o, matched)
	if err != nil || result.Unmatched == 0 {
		return result, err
	}
	if err := backoff.Sleep(ctx, o.MarkDelay); err != nil {
		return result, err
	}
	later, err := q.markRowsOnce(ctx, o, matched)
	later.Rows += result.Rows
	return later, err
}

func (q *Queue) markRowsOnce(ctx context.Context, o Outbox, matched map[string]bool) (result MarkResult, err error) {
	all, err := q.readDeadLetters(ctx)
	if err != nil {
		return result, err
	}
	rows, tables, err := o.findCandidateRows(ctx, all)
	if err == nil && len(rows) > 0 { // a row may have failed since the topic was read
		all, err = q.readDeadLetters(ctx)
	}
	if err != nil {
		return result, err
	}
	var confirmed []afterpublish.RowVersion
	for f, equal := range rows {
		versions, used := matchRows(all[f], equal, matched)
		if slices.ContainsFunc(all[f], func(l deadLetter) bool { return l.hasNoRowID && l.published }) {
			result.Ambiguous += len(equal) - len(versions)
		} else if slices.ContainsFunc(all[f], func(l deadLetter) bool { return l.redrivenByOffset && !l.published }) {
			result.Unconfirmed += len(equal) - len(versions)
		}
		confirmed = append(confirmed, versions...)
		for _, l := range used {
			matched[l.position] = true
		}
	}
	unmatched := map[string]bool{}
	for _, equal := range all {
		for _, l := range equal {
			if l.publishedNow && tables[l.table] && !matched[l.position] {
				unmatched[l.position] = true
			}
		}
	}
	result.Unmatched = len(unmatched)
	result.Rows, err = o.Rows.MarkOrDelete(ctx, confirmed)
	if err == nil && len(confirmed) > 0 && result.Rows == len(confirmed) {
		err = q.storeMatchedOffsets(all, matched)
	}
	return result, err
}

// findCandidateRows returns the failed rows that have the fingerprint of a dead letter, and the tables that it has searched.
func (o *Outbox) findCandidateRows(
	ctx context.Context, all deadLetterIndex,
) (rows map[fingerprint][]candidateRow, searched map[string]bool, err error) {
	wanted := map[string]bool{}
	for _, equal := range all {
		if slices.ContainsFunc(equal, func(l deadLetter) bool { return l.redrivenByOffset }) {
			wanted[equal[0].table] = true
		}
	}
	if len(wanted) == 0 {
		return nil, nil, nil
	}
	tables, err := o.Rows.Tables(ctx)
	if err != nil {
		return nil, nil, err
	}
	rows = map[fingerprint][]candidateRow{}
	searched = map[string]bool{}
	for _, table := range tables {
		name := strings.ToLower(router.TableName(table).String())
		if !wanted[name] {
			continue
		}
		searched[name] = true
		r := failedRowRouter{Outbox: o}
		if err := o.Rows.Each(ctx, table, func(row *afterpublish.FailedRow) error {
			fingerprints, err := r.possibleFingerprints(ctx, row)
			if i := slices.IndexFunc(fingerprints, func(f fingerprint) bool { return all[f] != nil }); i >= 0 {
				rows[fingerprints[i]] = append(rows[fingerprints[i]], r.newCandidate(row))
			}
			return err
		}); err != nil {
			return nil, nil, err
		}
	}
	return rows, searched, nil
}

// failedRowRouter makes the records of one table's failed rows.
type failedRowRouter struct {
	*Outbox

	router             *router.Router
	binding            *router.Binding
	cells              []event.Cell // of the row, without those that marking changes
	rec, comparisonRec router.Record
}

// possibleFingerprints returns those that the dead letter of a row can have.
func (r *failedRowRouter) possibleFingerprints(ctx context.Context, row *afterpublish.FailedRow) (fingerprints []fingerprint, err error) {
	if r.binding == nil {
		routes := r.Routes
		routes.FoldCase = routes.FoldCase || row.Table.FoldCase
		if r.router, err = router.New(routes); err != nil {
			return nil, err
		}
		if r.binding, err = r.router.Bind(row.Table); err != nil {
			return nil, err
		}
	}
	// The values that these columns had before marking are unknown.
	r.cells = slices.Clone(row.Cells)
	for _, i := range row.MarkingColumns {
		r.cells[i] = event.Cell{State: event.CellAbsent}
	}
	outcome, problem := r.router.Route(r.binding, r.cells, router.Meta{CommitMicros: 1e9}, 0, &r.rec)
	poison, _ := errors.AsType[*router.Poison](problem)
	columnIsMissing := poison != nil && poison.Reason == router.ReasonMissingColumn
	if outcome != router.Routed && !columnIsMissing {
		return nil, nil
	}
	if poison != nil && r.rec.Value == nil { // not a tombstone: the value needs such a column
		return nil, nil
	}
	_, _ = r.router.Route(r.binding, r.cells, router.Meta{CommitMicros: 2e9}, 0, &r.comparisonRec)
	hashes, identities := []string{deadletter.HashOf(r.rec.Value)}, []string{"row " + string(row.Name), rowIdentityOf(&r.rec)}
	switch {
	case !bytes.Equal(r.rec.Value, r.comparisonRec.Value): // it holds the commit time, which is unknown too
		if !isCloudEvent(r.rec.Value) || hashWithoutTime(r.rec.Value) != hashWithoutTime(r.comparisonRec.Value) {
			return nil, nil
		}
		hashes = []string{hashWithoutTime(r.rec.Value)}
	case r.rec.Subject != "" && r.Encoder != nil: // a dead letter is framed unless its schema was the cause
		err := r.Encoder.Encode(ctx, &r.rec)
		if _, mismatch := errors.AsType[*router.Poison](err); err != nil && !mismatch {
			return nil, err
		}
		hashes = append(hashes, deadletter.HashOf(r.rec.Value))
		identities = append(identities, rowIdentityOf(&r.rec))
	}
	for _, identity := range identities {
		for _, hash := range hashes {
			if identity != "" || !row.Pending {
				fingerprints = append(fingerprints, fingerprintOf(r.rec.Table, r.rec.Topic, r.rec.Key, identity, hash))
			}
		}
	}
	return fingerprints, nil
}

// newCandidate requires those of the row's headers that do not depend on its transaction. One that needs a marked
// column is left out of the record, so no dead letter with it fits. It must follow fingerprints.
func (r *failedRowRouter) newCandidate(row *afterpublish.FailedRow) candidateRow {
	_, _ = r.router.Route(r.binding, r.cells, router.Meta{Position: []byte("other"), CommitMicros: 2e9}, 1, &r.comparisonRec)
	timestamp := r.rec.TimestampMillis
	if timestamp != r.comparisonRec.TimestampMillis {
		timestamp = -1
	}
	return candidateRow{
		timestamp:       timestamp,
		version:         row.Version(),
		requiredHeaders: slices.DeleteFunc(hashHeaders(&r.rec), hashHeaders(&r.comparisonRec).isMissing),
		allowedHeaders:  append(headerNames(&r.rec), headerNames(&r.comparisonRec)...),
	}
}

func isCloudEvent(value []byte) bool { return bytes.HasPrefix(value, []byte(`{"specversion":`)) }

// hashWithoutTime leaves out the time of a structured CloudEvent.
func hashWithoutTime(value []byte) string {
	before, rest, _ := bytes.Cut(value, []byte(`,"time":"`))
	_, after, _ := bytes.Cut(rest, []byte(`"`))
	return "timeless " + deadletter.HashOf(slices.Concat(before, after))
}

// storeMatchedOffsets stores how far the published dead letters have been matched to their rows. It stops at one that has not,
// because the relay may have yet to mark its row as failed.
func (q *Queue) storeMatchedOffsets(all deadLetterIndex, matched map[string]bool) error {
	newlyPublished := map[int32][]deadLetter{}
	for _, equal := range all {
		for _, l := range equal {
			if l.published && !l.alreadyMatched {
				newlyPublished[l.location.Partition] = append(newlyPublished[l.location.Partition], l)
			}
		}
	}

	for _, own := range newlyPublished {
		slices.SortFunc(own, func(a, b deadLetter) int { return cmp.Compare(a.location.Offset, b.location.Offset) })
		if i := slices.IndexFunc(own, func(l deadLetter) bool { return !matched[l.position] }); i >= 0 {
			own = own[:i]
		}
		if len(own) == 0 {
			continue
		}
		if err := q.StoreMatchedThrough(own[len(own)-1].location); err != nil {
			return err
		}
	}
	return nil
}
