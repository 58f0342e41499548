package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/internal/table/rowscan"
)

// This file decides which unpublished rows may be published now. Taking every due row would reorder a key whose earlier
// row is delayed, leased or locked. A scan therefore lists the rows in order, and *holds back* each row that is not
// available, together with the later rows of its key. The other rows form the table's queue.

const (
	// scanRows is how many IDs the queues of all tables hold together. A scan starts at the head of the index, where
	// InnoDB has yet to purge the entries of marked rows, so one scan must serve many claims.
	scanRows = 20_000
	// idBytes is the expected size of an ID. A page with longer IDs ends early, which bounds its memory.
	idBytes = 200
)

// scannedRow is an unpublished row that a scan has listed. Claimed rows are not listed, unless they are set aside.
type scannedRow struct {
	id           rowscan.RowID
	availability availability
	key          recordKey // unknownKey until keyFinder.fillKeys sets it
}

// scanResult is what a scan found in one read view of a table.
type scanResult struct {
	started        time.Time
	queue          []rowscan.RowID // the rows that may be published, in this order
	lastSortKey    json.RawMessage // the sort key of the last row that was listed
	hasMore        bool            // there may be rows after lastSortKey
	heldBack       int             // the rows that are not available, or follow such a row of their key
	blocker        rowscan.RowID   // the first row that another worker has taken, or that could not be read
	tooManyBlocked bool            // the scan ended early, because it had no memory for more blocked keys
	awaitsDisowned bool            // some rows wait for disowned claims; see writer.disownAside
	times          sighting        // of the rows that were listed; see zone.go

	stillDraining map[recordKey]bool // the keys that wait for their rows in flight; see writer.republish
	stalledRows   map[string]int     // the number of due rows of each stalled topic
}

// scanner carries out one scan. It *blocks* a key at the key's first row that cannot be published yet. For example, if
// rows 1 and 3 have key A, row 2 has key B, and row 1 is delayed, the queue contains only row 2.
type scanner struct {
	scanResult

	conn            *conn
	table           *table
	keys            *keyFinder
	availabilitySQL string // see layout.availabilitySQL
	wantRows        int    // the size of a page; the scan ends once it has queued half as many rows
	listsAhead      bool   // queries may list more rows than a page; see lookahead.go
	tempDir         string // for those rows

	blocked        map[recordKey]struct{}      // the keys whose later rows must be held back
	aside          map[rowscan.RowID]*Claim    // see writer.asideClaims
	disowned       map[recordKey]bool          // the keys of the disowned claims
	stalledSamples map[recordKey]rowscan.RowID // the first row of each stalled topic
}

// run scans the table. During a stall, someone may correct the stalled rows so that they go to another topic. The cache
// would still report them as stalled, and later rows of their new keys would overtake them. So run reads the first row
// of each stalled topic again, and repeats the scan with an empty cache if that row's key has changed.
func (s *scanner) run(ctx context.Context) (scanResult, error) {
	if err := s.scanPages(ctx); err != nil {
		return s.scanResult, err
	}

	same, err := s.keys.sameKeys(ctx, s.conn, s.table, s.stalledSamples)
	if err == nil && !same {
		s.keys.invalidateCache()
		err = s.scanPages(ctx)
	}
	return s.scanResult, err
}

// resume queues the next rows of the table's lookahead, as if the scan had gone on without a pause. The queue is empty
// if no row is left, or if the rows must be listed again.
func (s *scanner) resume(ctx context.Context) (scanResult, error) {
	// Only a scan from the first row can show that the table has caught up, or that a row stays blocked.
	s.queue, s.blocker, s.hasMore = nil, "", true
	for s.table.ahead.rows > 0 && len(s.queue) == 0 && !s.tooManyBlocked {
		if err := s.scanPage(ctx); err != nil {
			return s.scanResult, err
		}
	}

	same, err := s.keys.sameKeys(ctx, s.conn, s.table, s.stalledSamples)
	if !same {
		s.queue = nil
	}
	return s.scanResult, err
}

// scanPages lists pages until enough rows are queued or the table ends.
func (s *scanner) scanPages(ctx context.Context) error {
	s.keys.expireCache()
	s.reset()
	if err := s.scanPage(ctx); err != nil || !s.hasMore || len(s.queue) >= s.wantRows/2 {
		return err
	}

	// One page was not enough, so start again within a transaction. The pages must share a read view. Otherwise a
	// transaction could commit between two pages with rows of one key in both, and only its later rows would be queued.
	s.reset()
	return s.conn.Transaction(ctx, func() (err error) {
		for err == nil && s.hasMore && !s.tooManyBlocked && len(s.queue) < s.wantRows/2 {
			err = s.scanPage(ctx)
		}
		return err
	}, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
}

// reset starts the scan at the table's first unpublished row. There is no cursor from one scan to the next, because a
// row can commit after rows with greater IDs.
func (s *scanner) reset() {
	s.table.ahead.discard()
	s.scanResult = scanResult{
		started: time.Now(), lastSortKey: slices.Clone(s.table.printedUpTo), hasMore: true,
		stillDraining: s.stillDraining, stalledRows: map[string]int{}, times: sighting{clock: s.times.clock},
	}
	s.blocked = map[recordKey]struct{}{}
	s.stalledSamples = map[recordKey]rowscan.RowID{}
	for key := range s.stillDraining {
		s.blocked[key] = struct{}{}
	}
}

// scanPage lists the next page of rows, and queues or holds back each of them.
func (s *scanner) scanPage(ctx context.Context) error {
	all, err := s.listPage(ctx)
	if err != nil {
		return err
	}

	for rows := range slices.Chunk(all, batchRows) {
		// Finding a row's key means reading and routing the row. Usually nothing can hold a row back, and no key is needed.
		needsKeys := len(s.blocked)+len(s.aside) > 0 || s.table.layout.settings.Ignores || s.keys.isStalled != nil
		if !needsKeys && !slices.ContainsFunc(rows, func(row scannedRow) bool { return row.availability != due }) {
			for _, row := range rows {
				s.queue = append(s.queue, row.id)
			}
			continue
		}

		if len(s.blocked) >= s.keys.capacity {
			s.tooManyBlocked, s.hasMore = true, true
			break
		}
		if err := s.keys.fillKeys(ctx, s.conn, s.table, rows); err != nil {
			return err
		}
		for i := range rows {
			s.queueOrHoldBack(&rows[i])
		}
	}
	return nil
}

// queueOrHoldBack decides whether a row may be published. It must be called for the rows in their order.
func (s *scanner) queueOrHoldBack(row *scannedRow) {
	aside := s.aside[row.id]
	switch _, blocked := s.blocked[row.key]; {
	case row.key == unknownKey:
		// The row was listed but could not be read, so the table has not caught up. If the row was merely deleted, the next
		// scan does not list it.
		s.blocker = cmp.Or(s.blocker, row.id)
		return
	case row.key == ignoredRow: // it stays pending, and holds nothing back
	case row.key >= firstStalled && row.key < firstHash: // its topic is stalled
		s.stalledSamples[row.key] = cmp.Or(s.stalledSamples[row.key], row.id)
		if row.availability == due && aside == nil {
			s.stalledRows[s.keys.stalledTopics[row.key-firstStalled]]++
		}
	case aside != nil && aside.key == row.key:
		// The row is already claimed. If its key has changed since that claim, the row was corrected or replaced, and the
		// cases below treat it as a new row.
	case s.disowned[row.key]: // see writer.asideClaims
		s.awaitsDisowned = true
	case row.availability == due && !blocked:
		s.queue = append(s.queue, row.id)
		return
	default: // the row is not available, or an earlier row has blocked its key
		s.heldBack++
		if row.key != nullKey {
			s.blocked[row.key] = struct{}{}
		}
		if row.availability == takenElsewhere {
			s.blocker = cmp.Or(s.blocker, row.id)
		}
	}

	// The row stays in the table, so the next scan will need its key again.
	s.keys.remember(s.table, row)
}

// listPage returns the next page of rows, from the table's lookahead if that has any, and otherwise from the server.
func (s *scanner) listPage(ctx context.Context) ([]scannedRow, error) {
	if s.table.ahead.rows > 0 {
		return s.table.ahead.take(s.wantRows)
	}
	return s.selectPage(ctx)
}

// selectPage selects one page of rows after s.lastSortKey, and advances s.lastSortKey and s.hasMore. It may add further
// rows to the table's lookahead.
func (s *scanner) selectPage(ctx context.Context) (rows []scannedRow, err error) {
	t, l := s.table, s.table.layout
	after, err := l.ordered.Between(s.lastSortKey, nil)
	if err != nil {
		return nil, err
	}

	// Each result row begins with its sort key. If that is not the primary key, the primary key follows it. The row
	// ends with the two values of witnessSQL, if the table has a witness, and with its availability.
	values, idAt := []string{s.availabilitySQL}, 0
	if l.witness != nil {
		values = append(l.witnessSQL(), values...)
	}
	if l.ordered != l.byID {
		values, idAt = append(l.byID.KeyExpressions(), values...), len(l.ordered.KeyNames())
	}

	// Claimed rows are still unpublished, so the query returns them too, and the limit must allow for them.
	limit, room := s.wantRows+len(t.claimed), s.wantRows*idBytes
	listsAhead := t.aheadRows > 0 && t.ahead.open(s.tempDir)
	if listsAhead {
		limit += t.aheadRows
	}

	err = s.conn.eachRow(ctx, l.firstUnpublishedSQL(values, after, limit), func(values [][]byte) error {
		limit--
		if room <= 0 && !listsAhead {
			// The page is full, but the rest of the result must be read for the connection to stay usable.
			return nil
		}

		s.lastSortKey = l.ordered.KeyOf(s.lastSortKey[:0], values)
		id, err := l.byID.IDOf(values[idAt:])
		// A claimed row is left out, unless its claim is set aside: such a row may have been corrected since.
		claim := t.claimed[id]
		hidden := claim != nil && claim != s.aside[id]
		if err != nil || hidden {
			return err
		}

		row := scannedRow{id: id, availability: availability(values[len(values)-1][0])}
		if l.witness != nil {
			s.times.addRow(l, values[len(values)-3:], row.availability == delayed)
		}
		// A plain SELECT cannot see row locks, so the scan relies on what the last claims found.
		if t.contended[id] {
			row.availability = takenElsewhere
		}
		if listsAhead && (room <= 0 || len(rows) == s.wantRows) {
			t.ahead.add(row)
			return nil
		}
		rows = append(rows, row)
		room -= len(id)
		return nil
	})

	// If the query returned as many rows as its limit, or the page ran out of room, further rows may follow.
	s.hasMore = limit == 0 || room <= 0 || t.ahead.rows > 0
	if t.ahead.rows == 0 {
		t.ahead.discard()
	}
	switch {
	case !s.listsAhead || !s.hasMore:
		t.aheadRows = 0
	case t.aheadRows == 0, listsAhead && limit == 0:
		t.aheadRows = lookaheadGrowth*(s.wantRows+t.aheadRows) - s.wantRows
	}
	return rows, err
}
