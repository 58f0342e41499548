package pendingrows

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/internal/table/rowscan"
)

const (
	// scanRows is how many IDs the queues of all tables hold together. A scan starts at the head of the index, where
	// InnoDB has yet to purge the entries of marked rows, so one scan must serve many claims.
	scanRows = 20_000
	// idBytes is the size per ID at which a page ends early.
	idBytes = 200
)

// scannedRow is an unpublished row that is not in flight, or is set aside.
type scannedRow struct {
	id           rowscan.RowID
	availability availability
	key          recordKey
}

// scanResult is what a table held at one moment.
type scanResult struct {
	started        time.Time
	queue          []rowscan.RowID // may be published in this order
	lastSortKey    json.RawMessage // the sort key of the last row seen
	hasMore        bool            // there may be rows after end
	held           int             // rows that are not due, or follow such a row of their key
	blocker        rowscan.RowID   // the first row that another worker has, or that could not be read
	tooManyBlocked bool            // the scan ended because too many keys are blocked
	awaitsDisowned bool            // some rows wait for disowned claims

	stillDraining map[recordKey]bool // keys that wait for their rows in flight
	avoided       map[string]int     // due rows of stalled topics
}

// scanner makes one scanResult.
type scanner struct {
	scanResult

	conn            *conn
	table           *table
	keys            *keyFinder
	availabilitySQL string // SQL
	wantRows        int    // rows
	blocked         map[recordKey]struct{}
	aside           map[rowscan.RowID]*Claim // see writer.asideClaims
	disowned        map[recordKey]bool
	avoidedSamples  map[recordKey]rowscan.RowID // the first row of each avoided topic
}

// run scans, and does so again if the waiting rows of a topic were corrected or replaced. By their remembered keys they
// would go on waiting, and later rows of their new keys would overtake them.
func (s *scanner) run(ctx context.Context) (scanResult, error) {
	if err := s.scanPages(ctx); err != nil {
		return s.scanResult, err
	}
	same, err := s.keys.sameKeys(ctx, s.conn, s.table, s.avoidedSamples)
	if err == nil && !same {
		s.keys.invalidateCache()
		err = s.scanPages(ctx)
	}
	return s.scanResult, err
}

// scanPages scans with one statement if it can. Otherwise they must share a read view: a transaction that commits between
// two of them could have rows of one key in both.
func (s *scanner) scanPages(ctx context.Context) error {
	s.keys.expireCache()
	s.reset()
	if err := s.scanPage(ctx); err != nil || !s.hasMore || len(s.queue) >= s.wantRows/2 {
		return err
	}
	s.reset()
	return s.conn.Transaction(ctx, func() (err error) {
		for err == nil && s.hasMore && !s.tooManyBlocked && len(s.queue) < s.wantRows/2 {
			err = s.scanPage(ctx)
		}
		return err
	}, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
}

func (s *scanner) reset() {
	s.scanResult = scanResult{
		started: time.Now(), lastSortKey: slices.Clone(s.table.printedUpTo), hasMore: true,
		stillDraining: s.stillDraining, avoided: map[string]int{},
	}
	s.blocked = map[recordKey]struct{}{}
	s.avoidedSamples = map[recordKey]rowscan.RowID{}
	for key := range s.stillDraining {
		s.blocked[key] = struct{}{}
	}
}

// scanPage queues or holds back the next rows.
func (s *scanner) scanPage(ctx context.Context) error {
	all, err := s.listPage(ctx)
	if err != nil {
		return err
	}
	for rows := range slices.Chunk(all, batchRows) {
		needsKeys := len(s.blocked)+len(s.aside) > 0 || s.table.layout.settings.Ignores || s.keys.avoid != nil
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
			s.queueOrHold(&rows[i])
		}
	}
	return nil
}

func (s *scanner) queueOrHold(row *scannedRow) {
	aside := s.aside[row.id]
	switch _, blocked := s.blocked[row.key]; {
	case row.key == unknownKey: // if it was deleted, the next scan does not list it
		s.blocker = cmp.Or(s.blocker, row.id)
		return
	case row.key == ignoredRow:
	case row.key >= firstAvoided && row.key < firstHash:
		s.avoidedSamples[row.key] = cmp.Or(s.avoidedSamples[row.key], row.id)
		if row.availability == due && aside == nil {
			s.avoided[s.keys.avoidedTopics[row.key-firstAvoided]]++
		}
	case aside != nil && aside.key == row.key: // its claim still stands for it
	case s.disowned[row.key]:
		s.awaitsDisowned = true
	case row.availability == due && !blocked:
		s.queue = append(s.queue, row.id)
		return
	default:
		s.held++
		if row.key != nullKey {
			s.blocked[row.key] = struct{}{}
		}
		if row.availability == takenElsewhere {
			s.blocker = cmp.Or(s.blocker, row.id)
		}
	}
	s.keys.remember(s.table, row)
}

// listPage selects the rows after s.lastSortKey, and moves it.
func (s *scanner) listPage(ctx context.Context) (rows []scannedRow, err error) {
	t, l := s.table, s.table.layout
	after, err := l.ordered.Between(s.lastSortKey, nil)
	if err != nil {
		return nil, err
	}
	values, idAt := []string{s.availabilitySQL}, 0
	if l.ordered != l.byID {
		values, idAt = append(l.byID.KeyExpressions(), values...), len(l.ordered.KeyNames())
	}
	limit, room := s.wantRows+len(t.claimed), s.wantRows*idBytes
	err = s.conn.eachRow(ctx, l.firstUnpublished(values, after, limit), func(values [][]byte) error {
		limit--
		if room <= 0 {
			return nil
		}
		s.lastSortKey = l.ordered.KeyOf(s.lastSortKey[:0], values)
		id, err := l.byID.IDOf(values[idAt:])
		if c := t.claimed[id]; err != nil || c != nil && c != s.aside[id] {
			return err
		}
		row := scannedRow{id: id, availability: availability(values[len(values)-1][0])}
		if t.contended[id] {
			row.availability = takenElsewhere
		}
		rows, room = append(rows, row), room-len(id)
		return nil
	})
	s.hasMore = limit == 0 || room <= 0
	return rows, err
}
