package pendingrows

import (
	"context"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// recordKey is a hash of the topic and key of a row's record. A collision only delays a row.
type recordKey uint64

const (
	unknownKey   recordKey = iota // not looked up, or the row is gone
	ignoredRow                    // the row has no record
	nullKey                       // the record has no order to keep
	firstAvoided                  // the row waits for a stalled topic; one value for each topic
	firstHash    = firstAvoided + 1000
)

const (
	// keyBytes is the memory of one remembered row and one blocked key.
	keyBytes = 48
	// keyLifetime bounds how long a row that was changed or replaced keeps its former key.
	keyLifetime = time.Minute
)

// keyFinder finds the record keys of rows. Templates decide them, so it has to read and route each row. It remembers
// the keys of rows that stay in the table, as far as its memory allows.
type keyFinder struct {
	router   *router.Router
	rowLimit int64
	capacity int

	seed    maphash.Seed
	cache   map[uint64]recordKey
	expires time.Time
	record  router.Record

	avoid         func(*router.Record) bool // see Poller.Avoid; may be nil
	avoidedTopics []string                  // topics, by recordKey from firstAvoided
}

func newKeyFinder(o *Options) (*keyFinder, error) {
	r, err := router.New(o.Routes)
	if err != nil {
		return nil, err
	}
	return &keyFinder{router: r, rowLimit: o.RowLimit, capacity: int(o.Memory / keyBytes), seed: maphash.MakeSeed()}, nil
}

// expireCache must be called before each scan.
func (f *keyFinder) expireCache() {
	if now := time.Now(); now.After(f.expires) {
		f.cache, f.expires = map[uint64]recordKey{}, now.Add(keyLifetime)
	}
}

// invalidateCache makes the next scan read its rows again.
func (f *keyFinder) invalidateCache() { f.expires = time.Time{} }

// sameKeys reads rows again, and reports whether they still have their keys.
func (f *keyFinder) sameKeys(ctx context.Context, c *conn, t *table, rows map[recordKey]rowscan.RowID) (bool, error) {
	same := 0
	for ids := range slices.Chunk(slices.Collect(maps.Values(rows)), batchRows) {
		q := rowscan.Query{RowLimit: f.rowLimit}
		err := t.layout.read(ctx, c, ids, q, func(id rowscan.RowID, row *binlog.Row, _ *rowscan.Rows) {
			if rows[f.keyOf(t.binding, row, f.avoid)] == id {
				same++
			}
		})
		if err != nil {
			return false, err
		}
	}
	return same == len(rows), nil
}

func (f *keyFinder) cacheKey(t *table, id rowscan.RowID) uint64 {
	type row struct {
		layout *layout
		id     rowscan.RowID
	}
	return maphash.Comparable(f.seed, row{t.layout, id})
}

func (f *keyFinder) remember(t *table, row *scannedRow) {
	if len(f.cache) < f.capacity {
		f.cache[f.cacheKey(t, row.id)] = row.key
	}
}

// fillKeys sets the keys of at most batchRows rows.
func (f *keyFinder) fillKeys(ctx context.Context, c *conn, t *table, rows []scannedRow) error {
	var ids []rowscan.RowID
	wanted := map[rowscan.RowID]*scannedRow{}
	for i := range rows {
		row := &rows[i]
		row.key = f.cache[f.cacheKey(t, row.id)]
		if row.key == unknownKey {
			ids, wanted[row.id] = append(ids, row.id), row
		}
	}
	if len(ids) == 0 {
		return nil
	}
	q := rowscan.Query{RowLimit: f.rowLimit}
	return t.layout.read(ctx, c, ids, q, func(id rowscan.RowID, row *binlog.Row, _ *rowscan.Rows) {
		if entry := wanted[id]; entry != nil {
			entry.key = f.keyOf(t.binding, row, f.avoid)
		}
	})
}

func (f *keyFinder) keyOf(b *router.Binding, row *binlog.Row, avoid func(*router.Record) bool) recordKey {
	rec := &f.record
	defer rec.Release()
	// A poison row keeps its place by as much of its record as could be made.
	outcome, _ := f.router.Route(b, row.Cells, router.Meta{Size: int64(row.Size), Limit: row.Limit}, 0, rec)
	switch {
	case outcome == router.Ignored:
		return ignoredRow
	case avoid != nil && avoid(rec):
		return f.avoidedKey(rec.Topic)
	case rec.OrderingKey() == nil:
		return nullKey
	}
	return max(firstHash, recordKey(maphash.Comparable(f.seed, [2]string{rec.Topic, string(rec.OrderingKey())})))
}
