package start

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// A GTID shows which server a record came from. The position of a snapshot or of a binlog file does not: two shards
// both have "snapshot:shop.outbox:1" and "binlog.000002:4711", and they may share a topic. A record with such a
// position therefore counts as this relay's only if one of this server's rows gives the same record.

// maxComparedRecords limits the ids in one query.
const maxComparedRecords = 1000

// contentOf identifies a record without keeping its value in memory.
func contentOf(topic, id string, key, value []byte) [sha256.Size]byte {
	h := sha256.New()
	fmt.Fprintf(h, "%q %q %q ", topic, id, key)
	h.Write(value)
	return [sha256.Size]byte(h.Sum(nil))
}

// equalRecord returns one of the records that equals the record of a row in the configuration's tables, or nil. A
// table that cannot be read proves nothing.
func equalRecord(ctx context.Context, cfg *config.Config, records []lastRecord) (own *lastRecord) {
	rows, err := inspect.OutboxReader(ctx, cfg)
	if err != nil {
		return nil
	}

	slices.SortFunc(records, func(a, b lastRecord) int { return b.time.Compare(a.time) })
	records = records[:min(len(records), maxComparedRecords)]
	var ids []string
	for _, r := range records {
		ids = append(ids, loss.ID(r.id))
	}

	idHeaders := inspect.IDHeaders(cfg)
	compare := func(row *outboxread.Row) error {
		var rec router.Record
		if ok, _ := rows.Record(ctx, row, &rec); ok { // a row without a record proves nothing
			if own = findEqual(records, &rec, idHeaders); own != nil {
				return errOwnRow
			}
		}
		return nil
	}
	for _, t := range rows.Tables {
		rule := setup.RulesCovering(cfg, router.TableName(t.Name), true)[0]
		wanted := loss.Rows{Key: []string{rule.Columns["id"]}, IDs: loss.NewIDs(ids...)} // "" is the default column
		selection := outboxread.Selection{IDs: outboxread.NewIDSelection(wanted)}
		if _, err := rows.ReadTable(ctx, &t, selection, outboxread.Scan{}, compare); errors.Is(err, errOwnRow) {
			return own
		}
	}
	return nil
}

// findEqual returns the record that has the topic, the id, the key and the value of rec, or nil.
func findEqual(records []lastRecord, rec *router.Record, idHeaders []string) *lastRecord {
	var id string
	for _, h := range rec.Headers {
		if slices.Contains(idHeaders, h.Key) {
			id = string(h.Value)
		}
	}
	content := contentOf(rec.Topic, id, rec.Key, rec.Value)
	if i := slices.IndexFunc(records, func(r lastRecord) bool { return r.content == content }); i >= 0 {
		return &records[i]
	}
	return nil
}
