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
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// This file applies after_publish to the outbox rows of redriven dead letters. When a row becomes a dead letter, the
// relay leaves the row in its table, usually marked as failed. After the redrive, the row should be marked as published
// or deleted.
//
// A dead letter does not contain its row's primary key, so rows are matched by content. Each failed row is routed
// again, and counts as published if the resulting record equals that of a dead letter which Kafka has acknowledged.
// This also shows that the row has not been changed since. The comparison first groups rows and dead letters by a
// fingerprint, and then compares their headers. A wrong match could delete an unpublished row, so a row stays failed if
// in doubt.
//
// A dead letter must not confirm a second row after its own, so the dead letters that are used up are recorded: in
// memory during one call of MarkRows, and in the consumer group for later runs (storeMatchedOffsets).

// Outbox gives access to the tables whose rows have become dead letters, and to the rules that build their records.
type Outbox struct {
	Rows   *afterpublish.FailedRows // reads the failed rows, and marks or deletes them
	Routes router.Options
	// Earlier are the rules that the relay has run with before, newest first. A dead letter keeps the record that the
	// rules of its time built, for example without the headers that an upgrade has added since.
	Earlier []router.Options
	Encoder sink.Encoder // encodes a value with its schema; may be nil
	// MarkDelay is how long the relay may take to mark the row of a dead letter as failed.
	MarkDelay time.Duration
}

// MarkResult counts what MarkRows did.
type MarkResult struct {
	Rows int // marked as published, or deleted
	// Unmatched counts the dead letters that were published through this Queue, but for which no failed row was found.
	Unmatched int
	// Ambiguous counts the rows that stay failed because their records have no id. An identical record was published, but
	// it may have come from another row.
	Ambiguous int
	// Unconfirmed counts the rows that stay failed because their dead letters may not have been published. The consumer
	// group's offset is past those dead letters, but the checksum that a redrive stores does not confirm them.
	Unconfirmed int
}

// fingerprint is a hash of what a row and its dead letter have in common: the table, the topic, the key, the row's
// identity and the value. headerHashes uses the same type for the hash of one header.
type fingerprint [16]byte

func fingerprintOf(table, topic string, key []byte, identity, valueHash string) fingerprint {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", strings.ToLower(table), topic, key, identity, valueHash))
	return fingerprint(sum[:])
}

// rowIdentityOf returns a text that identifies the row of a record, taken from the id header. For a structured
// CloudEvent it returns a constant, because the id is in the value and so is covered by the value's hash. It returns ""
// if the record has no id.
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

// deadLetter has the properties of a dead letter that are needed to match it to a row.
type deadLetter struct {
	location        deadletter.Location
	position, table string // of its row, so equal positions mean the same row; the table is in lower case

	// published is set if Kafka has acknowledged the redriven record, and publishedNow if that happened through this
	// Queue instead of in an earlier run.
	published, publishedNow bool
	// redrivenByOffset is set if the consumer group's offset marks the dead letter as redriven. That alone does not
	// show that it was published, because another tool can move the offset.
	redrivenByOffset bool
	alreadyMatched   bool // the stored state says that its row has been marked or deleted
	hasNoRowID       bool // nothing in the dead letter identifies its row

	// timestamp is the original record's timestamp if the dead letter has it in a header, and otherwise -1. The dead
	// letter's own timestamp cannot be compared, because the topic may have replaced it.
	timestamp   int64
	headers     headerHashes // of the redriven record
	headerNames []string     // of the redriven record
}

// headerHashes has one hash for each header of a record, and one for the record's partition and partition key.
type headerHashes []fingerprint

// runIDHeader is a header of the debezium preset. It is not compared, because its value differs in every process.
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

// headerNames returns the names of a record's headers, except for the position header.
func headerNames(rec *router.Record) (names []string) {
	for _, h := range rec.Headers {
		if h.Key != router.PositionHeader {
			names = append(names, h.Key)
		}
	}
	return names
}

// candidateRow is a failed row that has the fingerprint of a dead letter. The fields say what else a dead letter must
// have in order to match the row.
type candidateRow struct {
	version         afterpublish.RowVersion // identifies the row and its values for MarkOrDelete
	requiredHeaders headerHashes            // the dead letter must have all of these
	allowedHeaders  []string                // the dead letter must have no header with another name
	timestamp       int64                   // -1 if the timestamp depends on the transaction, and so is unknown
}

func (c candidateRow) matches(l deadLetter) bool {
	// A negative timestamp is unknown, and fits any other.
	timestampFits := c.timestamp == l.timestamp || c.timestamp < 0 || l.timestamp < 0
	isUnexpected := func(name string) bool { return !slices.Contains(c.allowedHeaders, name) }
	return timestampFits && !slices.ContainsFunc(c.requiredHeaders, l.headers.isMissing) &&
		!slices.ContainsFunc(l.headerNames, isUnexpected)
}

// deadLetterIndex has the dead letters by fingerprint, in the order in which they were read. The dead letter of a
// structured CloudEvent is listed under two fingerprints.
type deadLetterIndex map[fingerprint][]deadLetter

// readDeadLetters reads and indexes all dead letters of the relay, in any state.
func (q *Queue) readDeadLetters(ctx context.Context) (deadLetterIndex, error) {
	all := deadLetterIndex{}
	err := q.Read(ctx, publisher.Reading{All: true}, func(e *deadletter.Entry, message publisher.Letter) error {
		l := deadLetter{location: e.Location, position: e.Position, table: strings.ToLower(e.Table), timestamp: e.Timestamp}
		acked, alreadyMatched := q.AckStatus(message)
		l.redrivenByOffset, l.alreadyMatched = e.State == deadletter.Redriven, alreadyMatched
		l.published, l.publishedNow = acked != deadletter.NotAcked, acked == deadletter.AckedNow

		// poison.Redrive publishes nothing. It restores the original record, and fails if the dead letter is incomplete.
		// l.headers then stays empty, so the dead letter lacks every header that a row requires.
		if rec, err := poison.Redrive(message.Record); err == nil {
			l.headers, l.headerNames = hashHeaders(rec), headerNames(rec)
		}

		// If the row was read by polling or by a snapshot, its position has its table and primary key, which identify the row
		// better than any header. Without the prefix and the row number "#0", the position equals FailedRow.Name.
		identity := rowIdentityOf(message.Record)
		for _, prefix := range []string{"poll:", "snapshot:"} {
			if name, ok := strings.CutPrefix(e.Position, prefix); ok {
				identity = "row " + strings.TrimSuffix(name, "#0")
			}
		}
		l.hasNoRowID = identity == ""

		// HashOf returns "" for a null value. If the relay has omitted the value, e.Hash still has that value's hash. A
		// CloudEvent may contain the commit time, which cannot be rebuilt from the row. So it is also indexed without its
		// time.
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

// allRowsArePublished reports whether the dead letters in equal show that a number of identical rows were all
// published. Identical rows cannot be told apart, so either all of them count as published or none does.
//
// Each row has its own position, but can have several dead letters, for example after a crash. So there must be at
// least as many positions as rows, and the latest dead letter of each position must be published. For example, if two
// identical rows have failed and only one of their dead letters was redriven, both rows stay failed.
func allRowsArePublished(equal []deadLetter, rows int) bool {
	// equal is in the order of reading, so the latest dead letter of a position overwrites the earlier ones.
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

// matchRows takes the dead letters (equal) and the failed rows that share one fingerprint. It returns the rows that
// have published dead letters with matching headers, and the dead letters that it has used for them. matched has the
// positions that this call of MarkRows has already used. It applies allRowsArePublished twice: to all the rows, and
// then to each group of identical rows with the dead letters that are still available for that group.
//
// A dead letter without a row id would also match every later row with the same content. It is therefore used only in
// the run that has published it, and only once.
func matchRows(
	equal []deadLetter, rows []candidateRow, matched map[string]bool,
) (confirmed []afterpublish.RowVersion, used []deadLetter) {
	if !allRowsArePublished(equal, len(rows)) {
		return nil, nil
	}

	// Rows with the same fingerprint can still differ in their headers or timestamp. Group the identical ones.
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

// MarkRows marks or deletes the failed rows of all published dead letters, including those that earlier runs have
// published. It connects to MySQL only if there are redriven dead letters. The result is valid even with an error.
func (q *Queue) MarkRows(ctx context.Context, o Outbox) (MarkResult, error) {
	matched := map[string]bool{} // the positions of the dead letters that were matched to a row
	result, err := q.markRowsOnce(ctx, o, matched)
	if err != nil || result.Unmatched == 0 {
		return result, err
	}

	// The relay may not have marked the rows of its latest dead letters as failed yet. Wait, and try once more.
	if err := backoff.Sleep(ctx, o.MarkDelay); err != nil {
		return result, err
	}
	later, err := q.markRowsOnce(ctx, o, matched)
	later.Rows += result.Rows
	return later, err
}

// markRowsOnce matches the failed rows to the dead letters, and marks or deletes the matched rows. It adds the
// positions of the dead letters that it has used to matched.
func (q *Queue) markRowsOnce(ctx context.Context, o Outbox, matched map[string]bool) (result MarkResult, err error) {
	all, err := q.readDeadLetters(ctx)
	if err != nil {
		return result, err
	}

	rows, tables, err := o.findCandidateRows(ctx, all)
	// Read the topic again, because a row may have failed since the first read. Without its pending dead letter, that row
	// could be matched to the published dead letter of an identical row.
	if err == nil && len(rows) > 0 {
		all, err = q.readDeadLetters(ctx)
	}
	if err != nil {
		return result, err
	}

	var confirmed []afterpublish.RowVersion
	for f, equal := range rows {
		versions, used := matchRows(all[f], equal, matched)
		// Count the rows that stay failed although a dead letter with their fingerprint was redriven. Either that dead letter
		// does not identify its row, or only the group's offset says that it was published.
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

	// Count by position, because the index can have several entries for one row. Only the searched tables count.
	unmatched := map[string]bool{}
	for _, equal := range all {
		for _, l := range equal {
			if l.publishedNow && tables[l.table] && !matched[l.position] {
				unmatched[l.position] = true
			}
		}
	}
	result.Unmatched = len(unmatched)

	// MarkOrDelete leaves a row alone if the row has changed since it was read, or if the gate refuses the DELETE. It
	// returns how many of the rows are now marked as published or gone.
	result.Rows, err = o.Rows.MarkOrDelete(ctx, confirmed)
	// Store the progress only if every matched row was marked or deleted. Otherwise a later run needs the same dead
	// letters again, and would not use them once they are stored as matched.
	if err == nil && len(confirmed) > 0 && result.Rows == len(confirmed) {
		err = q.storeMatchedOffsets(all, matched)
	}
	return result, err
}

// findCandidateRows reads the failed rows of each table that has a redriven dead letter. It returns the rows that have
// the fingerprint of any dead letter, and the lower-case names of the tables that it has searched.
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

		routers := []failedRowRouter{{Outbox: o, routes: o.Routes}}
		for _, routes := range o.Earlier {
			routers = append(routers, failedRowRouter{Outbox: o, routes: routes})
		}
		if err := o.Rows.Each(ctx, table, func(row *afterpublish.FailedRow) error {
			candidate, f, err := candidateFor(ctx, routers, row, all)
			if candidate != nil {
				candidate.version = row.Version()
				rows[f] = append(rows[f], *candidate)
			}
			return err
		}); err != nil {
			return nil, nil, err
		}
	}
	return rows, searched, nil
}

// candidateFor returns a row's candidateRow and fingerprint, or nil if no dead letter has that fingerprint. The first
// of routers has today's rules. Earlier rules count only if a dead letter also has their headers, and they are skipped
// if they no longer fit the table.
func candidateFor(
	ctx context.Context, routers []failedRowRouter, row *afterpublish.FailedRow, all deadLetterIndex,
) (chosen *candidateRow, chosenFor fingerprint, _ error) {
	for n := range routers {
		fingerprints, err := routers[n].possibleFingerprints(ctx, row)
		if err != nil && n == 0 {
			return nil, fingerprint{}, err
		}
		i := slices.IndexFunc(fingerprints, func(f fingerprint) bool { return all[f] != nil })
		if i < 0 {
			continue
		}

		candidate := routers[n].newCandidate()
		matches := slices.ContainsFunc(all[fingerprints[i]], candidate.matches)
		if matches || n == 0 {
			chosen, chosenFor = &candidate, fingerprints[i]
		}
		if matches {
			break
		}
	}
	return chosen, chosenFor, nil
}

// madeUpRowNumber stands in for a row's number within its transaction, which the table does not store.
const madeUpRowNumber = 0

// failedRowRouter rebuilds the records of one table's failed rows. A row's commit time and binlog position are not
// stored in the table. So the row is routed more than once with different made-up values, and whatever differs between
// the results is left out of the comparison.
type failedRowRouter struct {
	*Outbox

	routes             router.Options
	router             *router.Router
	binding            *router.Binding // the rules for the table; set at the first row
	cells              []event.Cell    // the current row, without the columns that marking has changed
	rec, comparisonRec router.Record   // the current row's record, built with two different sets of made-up values
}

// possibleFingerprints returns the fingerprints that the dead letter of a row could have. It returns none if the row's
// record cannot be rebuilt, and the row then stays failed.
func (r *failedRowRouter) possibleFingerprints(
	ctx context.Context, row *afterpublish.FailedRow,
) (fingerprints []fingerprint, err error) {
	if r.binding == nil {
		routes := r.routes
		routes.FoldCase = routes.FoldCase || row.Table.FoldCase
		if r.router, err = router.New(routes); err != nil {
			return nil, err
		}
		if r.binding, err = r.router.Bind(row.Table); err != nil {
			return nil, err
		}
	}

	// Marking the row as failed has overwritten some columns. Their original values are unknown, so treat them as absent.
	r.cells = slices.Clone(row.Cells)
	for _, i := range row.MarkingColumns {
		r.cells[i] = event.Cell{State: event.CellAbsent}
	}

	// If the rule uses an absent column, Route returns a *Poison, but still fills r.rec with the parts that it could
	// build. A part that failed is null or omitted. The row can still be matched, unless the value itself needs the
	// column. The value is then nil, and must not be mistaken for a tombstone. The commit time is made up.
	outcome, problem := r.router.Route(r.binding, r.cells, router.Meta{CommitMicros: 1e9}, madeUpRowNumber, &r.rec)
	bad, _ := errors.AsType[*router.Poison](problem)
	columnIsMissing := bad != nil && bad.Reason == router.ReasonMissingColumn
	if outcome != router.Routed && !columnIsMissing {
		return nil, nil
	}
	if bad != nil && r.rec.Value == nil {
		return nil, nil
	}

	// Route the row with another commit time, to find out whether the value depends on that time.
	_, _ = r.router.Route(r.binding, r.cells, router.Meta{CommitMicros: 2e9}, madeUpRowNumber, &r.comparisonRec)

	// It is not known how the relay read the row, so allow for both identities that readDeadLetters can choose: the
	// primary key for a polled or snapshot row, and otherwise the id in the record.
	hashes, identities := []string{deadletter.HashOf(r.rec.Value)},
		[]string{"row " + string(row.Name), rowIdentityOf(&r.rec)}
	switch {
	case !bytes.Equal(r.rec.Value, r.comparisonRec.Value):
		// The value contains the commit time. It can be compared only if that is the time attribute of a CloudEvent.
		if !isCloudEvent(r.rec.Value) || hashWithoutTime(r.rec.Value) != hashWithoutTime(r.comparisonRec.Value) {
			return nil, nil
		}
		hashes = []string{hashWithoutTime(r.rec.Value)}
	case r.rec.Subject != "" && r.Encoder != nil:
		// The dead letter has the value as encoded with its schema, unless the schema rejected it. Allow for both. Encode
		// replaces r.rec.Value, and leaves the record unchanged after an error.
		err := r.Encoder.Encode(ctx, &r.rec)
		if _, mismatch := errors.AsType[*router.Poison](err); err != nil && !mismatch {
			return nil, err
		}
		hashes = append(hashes, deadletter.HashOf(r.rec.Value))
		identities = append(identities, rowIdentityOf(&r.rec))
	}

	for _, identity := range identities {
		for _, hash := range hashes {
			// row.Pending is set if the table cannot record a failure. Its pending rows are then searched, and such a row may
			// never have failed. Matching it by content alone would be unsafe, so it needs an identity.
			if identity != "" || !row.Pending {
				fingerprints = append(fingerprints, fingerprintOf(r.rec.Table, r.rec.Topic, r.rec.Key, identity, hash))
			}
		}
	}
	return fingerprints, nil
}

// newCandidate returns the candidateRow, without its version, for the row that was last passed to possibleFingerprints.
// The required headers are those that do not depend on the row's transaction. A header that needs a column which
// marking has overwritten is absent from the rebuilt record, so a dead letter with that header never matches.
func (r *failedRowRouter) newCandidate() candidateRow {
	// Route the row with another position, commit time and row number than r.rec. Only the headers that are equal in both
	// records are required.
	_, _ = r.router.Route(r.binding, r.cells,
		router.Meta{Position: []byte("other"), CommitMicros: 2e9}, madeUpRowNumber+1, &r.comparisonRec)
	timestamp := r.rec.TimestampMillis
	if timestamp != r.comparisonRec.TimestampMillis {
		timestamp = -1
	}

	return candidateRow{
		timestamp:       timestamp,
		requiredHeaders: slices.DeleteFunc(hashHeaders(&r.rec), hashHeaders(&r.comparisonRec).isMissing),
		allowedHeaders:  append(headerNames(&r.rec), headerNames(&r.comparisonRec)...),
	}
}

func isCloudEvent(value []byte) bool { return bytes.HasPrefix(value, []byte(`{"specversion":`)) }

// hashWithoutTime returns the hash of a structured CloudEvent without its time attribute.
func hashWithoutTime(value []byte) string {
	before, rest, _ := bytes.Cut(value, []byte(`,"time":"`))
	_, after, _ := bytes.Cut(rest, []byte(`"`))
	return "timeless " + deadletter.HashOf(slices.Concat(before, after))
}

// storeMatchedOffsets stores, for each partition, how far the published dead letters have been matched to their rows,
// so that later runs do not match them to other rows. It stops at the first dead letter that has no row yet, because
// the relay may still be about to mark that row as failed.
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
