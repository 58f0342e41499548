package redrive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/backoff"
	"outbox-relay/internal/mark"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// Outbox is the tables whose rows have become dead letters.
//
// A dead letter does not hold its row's primary key. So each failed row is routed again, and counts as published if its
// record is that of a published dead letter. That also proves that the row has not been rewritten since.
type Outbox struct {
	Rows    *mark.FailedRows
	Routes  router.Options
	Encoder relay.Encoder // may be nil
	// Delay is how long the relay may take to mark the row of a dead letter as failed.
	Delay time.Duration
}

// Marked counts what MarkRows did.
type Marked struct {
	Rows int // marked as published, or deleted
	// Unmatched dead letters were published through this Queue, and no failed row is known to be theirs.
	Unmatched int
}

// fingerprint is a hash of what a row and its dead letter have in common.
type fingerprint [16]byte

// anyValue replaces the hash of a value that cannot be made again, since it holds a column that marking changes.
const anyValue = "any"

func fingerprintOf(table, topic string, key []byte, identity, valueHash string) fingerprint {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", strings.ToLower(table), topic, key, identity, valueHash))
	return fingerprint(sum[:])
}

// idOf returns the identity that a record's headers give to its row; empty if there is none.
func idOf(rec *router.Record) string {
	for _, h := range rec.Headers {
		if (h.Key == "id" || h.Key == "ce_id") && len(h.Value) > 0 {
			return "id " + string(h.Value)
		}
	}
	return ""
}

// letter is what matching needs of a dead letter.
type letter struct {
	position, table  string
	published, fresh bool // fresh: by this Queue
	headers          headerSet
}

// headerSet has the hashes of some headers.
type headerSet []fingerprint

func headersOf(rec *router.Record) (set headerSet) {
	for _, h := range rec.Headers {
		sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", h.Key, h.Value))
		set = append(set, fingerprint(sum[:]))
	}
	return set
}

func (s headerSet) lacks(header fingerprint) bool { return !slices.Contains(s, header) }

// candidate is a failed row with the headers that its dead letter must have.
type candidate struct {
	version mark.RowVersion
	headers headerSet
}

// letters are the dead letters that have a complete record, in order.
type letters map[fingerprint][]letter

func (q *Queue) letters(ctx context.Context) (letters, error) {
	all := letters{}
	err := q.topic.Read(ctx, kafka.Reading{All: true}, func(message kafka.Letter) error {
		e, _ := q.classify(message)
		if e == nil {
			return nil
		}
		first, redriven := q.firstRedriven[message.Partition]
		l := letter{position: e.Position, table: strings.ToLower(e.Table), published: e.State == Published}
		l.fresh = l.published && redriven && message.Offset >= first
		l.headers = headersOf(message.Record)
		identity := idOf(message.Record)
		for _, prefix := range []string{"poll:", "snapshot:"} {
			if name, ok := strings.CutPrefix(e.Position, prefix); ok {
				identity = "row " + strings.TrimSuffix(name, "#0")
			}
		}
		for _, hash := range []string{cmp.Or(hashOf(message.Record.Value), e.Hash), anyValue} {
			if hash != anyValue || identity != "" {
				f := fingerprintOf(e.Table, e.Topic, message.Record.Key, identity, hash)
				all[f] = append(all[f], l)
			}
		}
		return nil
	})
	return all, err
}

// prove reports whether so many rows with one fingerprint are all published. Such rows cannot be told apart, so the
// latest dead letter of every position must be published, and each row needs a position of its own.
func prove(equal []letter, rows int) bool {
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

// pair returns those of the rows with one fingerprint whose headers were published too, and their dead letters.
func pair(equal []letter, rows []candidate) (proven []mark.RowVersion, used []letter) {
	if !prove(equal, len(rows)) {
		return nil, nil
	}
	groups := map[string][]candidate{}
	for _, row := range rows {
		key := fmt.Sprint(row.headers)
		groups[key] = append(groups[key], row)
	}
	for _, group := range groups {
		var own []letter
		for _, l := range equal {
			if l.published && !slices.ContainsFunc(group[0].headers, l.headers.lacks) {
				own = append(own, l)
			}
		}
		if prove(own, len(group)) {
			for _, row := range group {
				proven = append(proven, row.version)
			}
			used = append(used, own...)
		}
	}
	return proven, used
}

// MarkRows finishes the failed rows of all published dead letters, including those of earlier runs. It connects to
// MySQL only if there are such dead letters. The result is valid with an error too.
func (q *Queue) MarkRows(ctx context.Context, o Outbox) (Marked, error) {
	matched := map[string]bool{} // by position
	result, err := q.markRows(ctx, o, matched)
	if err != nil || result.Unmatched == 0 {
		return result, err
	}
	if err := backoff.Sleep(ctx, o.Delay); err != nil {
		return result, err
	}
	later, err := q.markRows(ctx, o, matched)
	later.Rows += result.Rows
	return later, err
}

func (q *Queue) markRows(ctx context.Context, o Outbox, matched map[string]bool) (result Marked, err error) {
	all, err := q.letters(ctx)
	if err != nil {
		return result, err
	}
	rows, tables, err := o.candidates(ctx, all)
	if err == nil && len(rows) > 0 { // a row may have failed since the topic was read
		all, err = q.letters(ctx)
	}
	if err != nil {
		return result, err
	}
	var proven []mark.RowVersion
	for f, equal := range rows {
		versions, used := pair(all[f], equal)
		proven = append(proven, versions...)
		for _, l := range used {
			matched[l.position] = true
		}
	}
	unmatched := map[string]bool{}
	for _, equal := range all {
		for _, l := range equal {
			if l.fresh && tables[l.table] && !matched[l.position] {
				unmatched[l.position] = true
			}
		}
	}
	result.Unmatched = len(unmatched)
	result.Rows, err = o.Rows.Finish(ctx, proven)
	return result, err
}

// candidates returns the failed rows that have the fingerprint of a dead letter, and the tables that it has searched.
func (o *Outbox) candidates(
	ctx context.Context, all letters,
) (rows map[fingerprint][]candidate, searched map[string]bool, err error) {
	wanted := map[string]bool{}
	for _, equal := range all {
		if slices.ContainsFunc(equal, func(l letter) bool { return l.published }) {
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
	rows, searched = map[fingerprint][]candidate{}, map[string]bool{}
	for _, table := range tables {
		name := strings.ToLower(router.TableName(table).String())
		if !wanted[name] {
			continue
		}
		searched[name] = true
		r := rerouter{Outbox: o}
		if err := o.Rows.Each(ctx, table, func(row *mark.FailedRow) error {
			prints, err := r.fingerprints(ctx, row)
			if i := slices.IndexFunc(prints, func(f fingerprint) bool { return all[f] != nil }); i >= 0 {
				rows[prints[i]] = append(rows[prints[i]], candidate{row.Version(), r.headers(row)})
			}
			return err
		}); err != nil {
			return nil, nil, err
		}
	}
	return rows, searched, nil
}

// rerouter makes the records of one table's failed rows.
type rerouter struct {
	*Outbox

	router     *router.Router
	binding    *router.Binding
	rec, other router.Record
}

// fingerprints returns those that the dead letter of a row can have.
func (r *rerouter) fingerprints(ctx context.Context, row *mark.FailedRow) (prints []fingerprint, err error) {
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
	// A value that differs between these two records depends on marking or on the commit time.
	cells := slices.Clone(row.Cells)
	for _, i := range row.Marked {
		cells[i] = event.Cell{State: event.CellAbsent}
	}
	outcome, problem := r.router.Route(r.binding, cells, router.Meta{CommitMicros: 1e9}, 0, &r.rec)
	bad, _ := errors.AsType[*router.Poison](problem)
	if outcome != router.Routed && (bad == nil || bad.Reason != router.ReasonMissingColumn) {
		return nil, nil
	}
	outcome, _ = r.router.Route(r.binding, row.Cells, router.Meta{CommitMicros: 2e9}, 0, &r.other)
	hashes := []string{hashOf(r.rec.Value)}
	switch {
	case bad != nil && r.rec.Value == nil,
		outcome == router.Routed && r.other.Rule == r.rec.Rule && hashOf(r.other.Value) != hashes[0]:
		if !row.Deletes { // a rewritten value would be gone for good
			hashes = append(hashes, anyValue)
		}
	case r.rec.Subject != "" && r.Encoder != nil: // a dead letter is framed unless its schema was the cause
		err := r.Encoder.Encode(ctx, &r.rec)
		if _, mismatch := errors.AsType[*router.Poison](err); err != nil && !mismatch {
			return nil, err
		}
		hashes = append(hashes, hashOf(r.rec.Value))
	}
	for _, identity := range []string{"row " + string(row.Name), idOf(&r.rec)} {
		for _, hash := range hashes {
			if identity != "" || !row.Pending {
				prints = append(prints, fingerprintOf(r.rec.Table, r.rec.Topic, r.rec.Key, identity, hash))
			}
		}
	}
	return prints, nil
}

// headers returns those of the row's headers that depend neither on marking nor on its transaction. It must follow
// fingerprints.
func (r *rerouter) headers(row *mark.FailedRow) headerSet {
	_, _ = r.router.Route(r.binding, row.Cells, router.Meta{Position: []byte("other"), CommitMicros: 2e9}, 1, &r.other)
	return slices.DeleteFunc(headersOf(&r.rec), headersOf(&r.other).lacks)
}

// hashOf is like the header dead-letter-sha256. It leaves out the time of a structured CloudEvent, which can be that of
// the commit.
func hashOf(value []byte) string {
	if value == nil {
		return ""
	}
	if bytes.HasPrefix(value, []byte(`{"specversion":`)) {
		before, rest, _ := bytes.Cut(value, []byte(`,"time":"`))
		_, after, _ := bytes.Cut(rest, []byte(`"`))
		value = slices.Concat(before, after)
	}
	sum := sha256.Sum256(value)
	return hex.EncodeToString(sum[:])
}
