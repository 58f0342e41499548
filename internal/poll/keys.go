package poll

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

// This file finds out which record key a row has. A scan must hold back the later rows of a key whose earlier row
// cannot be published yet, but the table has no column for that key: the rules' templates build it.

// recordKey identifies the rows whose order must be kept. It is a hash of the topic and key of a row's record, or one
// of the special values below. A collision only makes a row wait needlessly.
type recordKey uint64

const (
	unknownKey   recordKey = iota // the key has not been looked up, or the row is gone
	ignoredRow                    // the rules ignore the row
	nullKey                       // the record has no key, and so no order to keep
	firstStalled                  // the first of the values that stand for stalled topics; see stalledKey
	firstHash    = firstStalled + 1000
)

const (
	// keyBytes is the memory for one cached row and one blocked key.
	keyBytes = 48
	// keyLifetime bounds how long the cache can return the former key of a row that was changed or replaced.
	keyLifetime = time.Minute
)

// keyFinder finds the record keys of rows, by reading and routing the rows. Every scan lists the held-back rows again,
// so their keys are cached. A keyFinder is not safe for concurrent use.
type keyFinder struct {
	router   *router.Router
	rowLimit int64
	capacity int // the most entries in cache, and the most keys that a scan may block

	seed    maphash.Seed
	cache   map[uint64]recordKey // by cacheKey
	expires time.Time            // when the whole cache is discarded
	record  router.Record        // reused by keyOf

	isStalled     func(*router.Record) bool // matches the records that scans leave pending; see Poller.Avoid; may be nil
	stalledTopics []string                  // the topic at index i has the recordKey firstStalled+i
}

func newKeyFinder(o *Options) (*keyFinder, error) {
	r, err := router.New(o.Routes)
	if err != nil {
		return nil, err
	}
	return &keyFinder{router: r, rowLimit: o.RowLimit, capacity: int(o.Memory / keyBytes), seed: maphash.MakeSeed()}, nil
}

// expireCache empties the cache if it is too old or was invalidated. It must be called before each scan.
func (f *keyFinder) expireCache() {
	if now := time.Now(); now.After(f.expires) {
		f.cache, f.expires = map[uint64]recordKey{}, now.Add(keyLifetime)
	}
}

// invalidateCache makes the next scan read its rows again.
func (f *keyFinder) invalidateCache() { f.expires = time.Time{} }

// sameKeys reports whether some rows still exist and have the keys under which a scan listed them. rows maps each of
// those keys to the ID of one row. sameKeys reads the rows again, and does not use the cache.
func (f *keyFinder) sameKeys(ctx context.Context, c *conn, t *table, rows map[recordKey]rowscan.RowID) (bool, error) {
	same := 0
	for ids := range slices.Chunk(slices.Collect(maps.Values(rows)), batchRows) {
		q := rowscan.Query{RowLimit: f.rowLimit}
		err := t.layout.read(ctx, c, ids, q, func(id rowscan.RowID, row *binlog.Row, _ *rowscan.Rows) {
			// A row whose key has changed is not found under its new key. A deleted row is not visited at all.
			if rows[f.keyOf(t.binding, row, f.isStalled)] == id {
				same++
			}
		})
		if err != nil {
			return false, err
		}
	}
	return same == len(rows), nil
}

// cacheKey includes the table's layout, so the cached keys no longer apply once the table has been described again.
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

// fillKeys sets the keys of at most batchRows rows, from the cache or by reading the rows. A row that cannot be found
// keeps unknownKey.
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
			entry.key = f.keyOf(t.binding, row, f.isStalled)
		}
	})
}

// keyOf routes a row and returns its key. If isStalled is nil, a row of a stalled topic gets its ordinary key.
func (f *keyFinder) keyOf(b *router.Binding, row *binlog.Row, isStalled func(*router.Record) bool) recordKey {
	rec := &f.record
	defer rec.Release()

	// The error is ignored: a poison row keeps its place in the order by as much of its record as could be built.
	outcome, _ := f.router.Route(b, row.Cells, router.Meta{Size: int64(row.Size), Limit: row.Limit}, 0, rec)
	switch {
	case outcome == router.Ignored:
		return ignoredRow
	case isStalled != nil && isStalled(rec):
		return f.stalledKey(rec.Topic)
	case rec.OrderingKey() == nil:
		return nullKey
	}
	// max keeps a hash from being mistaken for one of the special values.
	return max(firstHash, recordKey(maphash.Comparable(f.seed, [2]string{rec.Topic, string(rec.OrderingKey())})))
}
