package start

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/readback/outboxread"
)

var errOwnRow = errors.New("the transaction has an outbox row")

// ownRecord returns the newest of some records whose transaction has a row of the configuration's tables. Another
// service's relay may publish to the same topics from the same server. The error is set if that could not be told of
// every record.
func ownRecord(
	ctx context.Context, cfg *config.Config, executed *gtid.Set, records []lastRecord,
) (own *lastRecord, failed error) {
	rows, err := inspect.OutboxReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	identity := inspect.ReaderConfig(cfg)
	identity.Source.Addresses = []string{rows.Login.Address}
	reader := inspect.WithBinlog(rows, *identity)
	return newestOwn(ctx, records, func(g gtid.GTID) error { return findRow(ctx, reader, executed, g) })
}

// newestOwn sorts the records, and looks up one after another until find returns errOwnRow or ctx ends.
func newestOwn(ctx context.Context, records []lastRecord, find func(gtid.GTID) error) (own *lastRecord, failed error) {
	slices.SortFunc(records, func(a, b lastRecord) int { return b.time.Compare(a.time) })
	for i, r := range records {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err := find(r.gtid); errors.Is(err, errOwnRow) {
			return &records[i], nil
		} else if err != nil {
			failed = err
		}
	}
	return nil, failed
}

// findRow returns errOwnRow if a transaction has an outbox row.
func findRow(ctx context.Context, rows *outboxread.Reader, executed *gtid.Set, g gtid.GTID) error {
	var later gtid.Set
	later.AddRange(gtid.Range{UUID: g.UUID, Tag: g.Tag, First: g.Number, Last: gtid.MaxNumber})
	start := gtid.Minus(executed, &later)
	tail, err := rows.OpenTail(ctx, start, nil)
	if err != nil {
		return err
	}
	defer tail.Close()
	end := start.Clone()
	end.Add(g)
	return tail.ReadThrough(end, func(*outboxread.Row) error { return errOwnRow })
}
