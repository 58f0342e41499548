// Package poisonread reads the rows that stand in for rejected INSERTs. Package poisonrows decides what becomes of them.
package poisonread

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// Server has the methods of an outboxread.Reader that block for MySQL.
type Server interface {
	ReadAfter(context.Context, *checkpoint.Checkpoint, outboxread.Selection, func(*outboxread.Row) error) error
	ReadTable(
		context.Context, *outboxread.Table, outboxread.Selection, outboxread.Scan, func(*outboxread.Row) error,
	) (outboxread.TimeSource, error)
}

// Reader reads one source. One goroutine uses it.
type Reader struct {
	Rules  *outboxread.Reader
	Server Server
	// IDHeaders are as in verify.Verifier. Count does not need them.
	IDHeaders []string
	// TopicLimit returns what a topic takes now, and may block for Kafka. Only counts use it. It may be nil.
	TopicLimit func(ctx context.Context, topic string) recordsize.Limit
}

// ReadVersions implements poisonrows.Read.
func (r Reader) ReadVersions(ctx context.Context, rows poisonrows.Rows) ([]poisonrows.TableVersion, error) {
	versions, now := make([]poisonrows.TableVersion, len(rows)), time.Now()
	err := r.forEachTableVersion(ctx, rows, func(i int, row *outboxread.Row) error {
		v := &versions[i]
		v.Sum = checksumOf(row.Cells)
		if rows[i].State != poisonrows.Corrected || v.Sum != rows[i].Sum {
			return nil
		}

		var err error
		v.Record, err = r.correctedRecord(&rows[i].Insert, row, now)
		return err
	})
	return versions, err
}

// correctedRecord returns poisonrows.Version.Record. A record without an id keeps the position that has its row's key, since
// nothing else would let fix mark that row, or the sweeper delete it.
func (r Reader) correctedRecord(insert *poisonrows.Insert, row *outboxread.Row, now time.Time) (*router.Record, error) {
	var rec router.Record
	atInsert := *row
	atInsert.Position, atInsert.Number = []byte(insert.GTID), insert.Number
	outcome, err := r.Rules.Route(&atInsert, insert.CommitMicros, &rec)

	if outcome == router.Routed && !verify.HasRowID(&rec, r.IDHeaders) {
		outcome, err = r.Rules.Route(row, insert.CommitMicros, &rec)
		rec.Position = []byte(insert.Position()) // if Kafka refuses it, the relay halts at the INSERT
	}
	if outcome != router.Routed {
		return nil, err
	}

	marked := republish.Marked(&rec, now)
	marked.Subject = rec.Subject
	return marked, nil
}

// forEachTableVersion visits what the tables have under the keys of some rows.
func (r Reader) forEachTableVersion(ctx context.Context, rows poisonrows.Rows, visit func(int, *outboxread.Row) error) error {
	indexes := map[poisonrows.Name][]int{}
	for i := range rows {
		indexes[rows[i].Name] = append(indexes[rows[i].Name], i)
	}
	scan := outboxread.Scan{ConnCache: new(outboxread.ConnCache)}
	defer scan.ConnCache.Close()

	seen := map[poisonrows.Name]bool{}
	for _, named := range rows.ByTable() {
		table, err := r.findTable(named.Table)
		if err != nil {
			return err
		}

		s := outboxread.Selection{IDs: outboxread.NewIDSelection(named)}
		_, err = r.Server.ReadTable(ctx, table, s, scan, func(row *outboxread.Row) error {
			name := nameByKey(named, row)
			if seen[name] {
				return fmt.Errorf("several rows have the id %s", name.ID)
			}
			seen[name] = true

			for _, i := range indexes[name] {
				if err := visit(i, row); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil && !mysqlconn.TableMissing(err) {
			return err
		}
	}
	return nil
}

// findTable returns a table by the name that its INSERTs have. One that is not listed may be dropped or denied, and reading
// it shows which.
func (r Reader) findTable(text string) (*outboxread.Table, error) {
	name, err := router.ParseTableName(text)
	tables := r.Rules.Tables

	i := slices.IndexFunc(tables, func(t outboxread.Table) bool { return t.Name == binlog.TableName(name) })
	if i < 0 {
		i = slices.IndexFunc(tables, func(t outboxread.Table) bool {
			return strings.EqualFold(router.TableName(t.Name).String(), text)
		})
	}
	if i < 0 {
		return &outboxread.Table{Name: binlog.TableName(name)}, err
	}
	return &tables[i], nil
}

// nameByKey names a table's row by the key that its INSERT had.
func nameByKey(named loss.Rows, row *outboxread.Row) poisonrows.Name {
	if named.Key == nil {
		return poisonrows.Name{Table: named.Table, ID: loss.ID(string(row.ID))}
	}

	var values []string
	for _, column := range named.Key {
		values = append(values, string(row.AppendText(nil, row.Column(column))))
	}
	return poisonrows.Name{Table: named.Table, Key: loss.ID(named.Key...), ID: loss.ID(values...)}
}

// checksumOf is the same in every process, and never 0.
func checksumOf(cells []event.Cell) uint64 {
	h := fnv.New64a()
	for _, c := range cells {
		h.Write(binary.AppendUvarint([]byte{byte(c.State)}, uint64(len(c.Raw))))
		h.Write(c.Raw)
	}
	return h.Sum64() | 1
}
