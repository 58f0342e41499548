package start

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/snapshot"
	"outbox-relay/router"
)

// A GTID shows which server a record came from. The position of a snapshot or of a binlog file does not: two shards
// both have "snapshot:shop.outbox:1" and "binlog.000002:4711", and they may share a topic. A record with such a
// position therefore counts as this relay's only if one of this server's rows gives the same record. The position
// of a snapshot must also name that row's table, because another relay's table may have an equal row.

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
			if own = findEqual(records, &rec, string(row.Position), idHeaders); own != nil {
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

// findEqual returns the record that has the topic, the id, the key and the value of rec, or nil. position is the
// snapshot position of the row that gave rec. A record from the snapshot of another table does not count.
func findEqual(records []lastRecord, rec *router.Record, position string, idHeaders []string) *lastRecord {
	var id string
	for _, h := range rec.Headers {
		if slices.Contains(idHeaders, h.Key) {
			id = string(h.Value)
		}
	}
	content := contentOf(rec.Topic, id, rec.Key, rec.Value)
	for i, r := range records {
		ofOtherTable := strings.HasPrefix(r.position, snapshot.PositionPrefix) && tableOf(r.position) != tableOf(position)
		if r.content == content && !ofOtherTable {
			return &records[i]
		}
	}
	return nil
}

// tableOf removes the row's key from a snapshot position: "snapshot:shop.outbox:1#0" gives "snapshot:shop.outbox:".
func tableOf(position string) string { return position[:strings.LastIndexByte(position, ':')+1] }
