package replay

import (
	"cmp"
	"context"
	"errors"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/poisonrows/poisonread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// standIns finds the tables' rows for the INSERTs that cannot be published. A first pass adds those INSERTs, survey
// looks them up, and later passes ask for their records in the same order.
type standIns struct {
	reader   poisonread.Reader
	rows     poisonrows.Rows
	indexes  map[poisonrows.RowPosition]int // in rows
	surveyed bool
	pass     *poisonrows.Pass // once they are surveyed
}

func positionOf(row *outboxread.Row) poisonrows.RowPosition {
	return poisonrows.RowPosition{GTID: string(row.Position), Number: row.Number}
}

// nameNow follows the renames of a row's table.
func (s *standIns) nameNow(row *outboxread.Row) poisonrows.Name {
	name := poisonrows.NameOf(&row.Row)
	name.Table = router.TableName(s.reader.Rules.TableOf(row)).String()
	return name
}

// add notes an INSERT that cannot be published.
func (s *standIns) add(row *outboxread.Row) {
	name, at := s.nameNow(row), positionOf(row)
	if s.surveyed || name.ID == "" || len(s.rows) == poisonrows.MaxRows {
		return
	}

	insert := poisonrows.Insert{Name: name, GTID: at.GTID, Number: at.Number, CommitMicros: row.Micros}
	s.indexes[at] = len(s.rows)
	s.rows = append(s.rows, poisonrows.Row{Insert: insert, State: poisonrows.Gone})
}

// survey finds out what has become of the rows. After an error, none has a stand-in or counts as deleted.
func (s *standIns) survey(ctx context.Context, selected outboxread.Selection) error {
	err := s.reader.Survey(ctx, s.rows)
	if err == nil && len(s.rows.In(poisonrows.Gone)) < len(s.rows) {
		err = s.dropReused(ctx, selected)
	}
	s.surveyed, s.pass = err == nil, poisonrows.NewPass(&poisonrows.Permit{Rows: s.rows}, s.reader.Versions)
	return err
}

// dropReused counts a row as gone if any later INSERT has its key, selected or not. It must follow the read of the
// tables. If a key is used again even later, the row's checksum differs.
func (s *standIns) dropReused(ctx context.Context, selected outboxread.Selection) error {
	if err := backoff.Sleep(ctx, outboxread.CommitDelay); err != nil {
		return err
	}

	var unread error
	source := s.reader.Rules
	source.Unread = func(l loss.Loss) { unread = errors.New("their ids may have been used again: " + l.Detail) }
	defer func() { source.Unread = nil }()

	passed := map[poisonrows.Name]int{}
	toTheEnd := outboxread.Selection{Since: selected.Since, Table: selected.Table}
	err := source.ReadBinlog(ctx, toTheEnd, func(row *outboxread.Row) error {
		name := s.nameNow(row)
		if i, reused := passed[name]; reused {
			s.rows[i].State = poisonrows.Gone
		}
		if i, noted := s.indexes[positionOf(row)]; noted {
			passed[name] = i
		}
		return nil
	})
	return cmp.Or(err, unread)
}

// is reports whether the survey has found an INSERT's row in a state. s may be nil.
func (s *standIns) is(row *outboxread.Row, state poisonrows.State) bool {
	if s == nil || !s.surveyed {
		return false
	}
	i, noted := s.indexes[positionOf(row)]
	return noted && s.rows[i].State == state
}

// record returns the unframed record of an INSERT's row, or nil unless that is corrected and as it was surveyed.
func (s *standIns) record(ctx context.Context, row *outboxread.Row) (*router.Record, error) {
	if !s.is(row, poisonrows.Corrected) {
		return nil, nil
	}

	_, rec, err := s.pass.Take(ctx, s.rows[s.indexes[positionOf(row)]].Insert)
	if errors.Is(err, poisonrows.ErrChanged) {
		return nil, nil
	}
	return rec, err
}
