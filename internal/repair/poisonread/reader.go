// Package poisonread reads poison rows from the binlog, and their current versions from their tables. The binlog keeps
// the values that were inserted, so an operator's correction can only be found by looking the row up by its primary
// key. Package permit defines the results, and decides what happens to each row.
//
// fix uses this package to count the poison rows (count.go), and replay uses it to find corrected rows (classify.go).
// This file has the lookup that both share, and ReadVersions, which builds the records of the corrected rows when the
// relay or a replay is about to publish them.
package poisonread

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// Server has the methods of outboxread.Reader that read from MySQL. ReadAfter visits the rows that the binlog has after
// a checkpoint, and ReadTable visits the selected rows of a table.
type Server interface {
	ReadAfter(context.Context, *checkpoint.Checkpoint, outboxread.Selection, func(*outboxread.Row) error) error
	ReadTable(
		context.Context, *outboxread.Table, outboxread.Selection, outboxread.Scan, func(*outboxread.Row) error,
	) (outboxread.TimeSource, error)
}

// Reader reads the poison rows of one source. It is not safe for concurrent use.
type Reader struct {
	Rules  *outboxread.Reader // turns rows into records, and lists the watched tables
	Server Server
	// IDHeaders are the headers in which a record can carry its row's id, as in verify.Verifier. Only ReadVersions uses
	// them.
	IDHeaders []string
	// TopicLimit returns a topic's current size limit, and may block while it asks Kafka. Only the counts use it. If it is
	// nil, no record counts as too large.
	TopicLimit func(ctx context.Context, topic string) recordsize.Limit
}

// ReadVersions returns the checksum of each row as it is in its table now, or 0 if the row is gone. It is a
// permit.VersionReader.
//
// Each of rows is a poison INSERT, with the State and the checksum (Sum) that the table's version had when the rows
// were counted. If that State is Corrected and the checksum is still the same, the result also has the row's record.
func (r Reader) ReadVersions(ctx context.Context, rows permit.Rows) ([]permit.TableVersion, error) {
	versions, now := make([]permit.TableVersion, len(rows)), time.Now()
	err := r.forEachTableVersion(ctx, rows, func(i int, row *outboxread.Row) error {
		v := &versions[i]
		v.Sum = checksumOf(row.Cells)
		if rows[i].State != permit.Corrected || v.Sum != rows[i].Sum {
			return nil
		}

		var err error
		v.Record, err = r.correctedRecord(&rows[i].Insert, row, now)
		return err
	})
	return versions, err
}

// correctedRecord builds the record of a corrected row, where row is the table's version and insert is the original
// INSERT. The record has the INSERT's commit time and the replay header, and is not yet encoded with a schema. The
// result is nil if the rules reject or ignore the row.
func (r Reader) correctedRecord(
	insert *permit.Insert, row *outboxread.Row, now time.Time,
) (*router.Record, error) {
	// The record replaces the INSERT, so it normally has the INSERT's binlog position.
	var rec router.Record
	atInsert := *row
	atInsert.Position, atInsert.Number = []byte(insert.GTID), insert.Number
	outcome, err := r.Rules.Route(&atInsert, insert.CommitMicros, &rec)

	// A record without an id is built again with the position of the table's row, which contains the primary key. Nothing
	// else would link the record to its row, so fix could not mark the row and the sweeper could not delete it.
	if outcome == router.Routed && !verify.HasRowID(&rec, r.IDHeaders) {
		outcome, err = r.Rules.Route(row, insert.CommitMicros, &rec)
		// The headers are already built. This field only makes the relay halt at the INSERT if Kafka refuses the record.
		rec.Position = []byte(insert.Position())
	}
	if outcome != router.Routed {
		return nil, err
	}

	// Marked returns a copy with the replay header. The copy omits Subject, which names the schema that the caller has yet
	// to encode the value with.
	marked := republish.Marked(&rec, now)
	marked.Subject = rec.Subject
	return marked, nil
}

// forEachTableVersion looks up rows in their tables by primary key. For each row that exists, it calls visit with the
// index in rows and the table's version. If several of the rows have the same key, each is visited with the same
// version. A table that no longer exists is treated as empty.
func (r Reader) forEachTableVersion(
	ctx context.Context, rows permit.Rows, visit func(int, *outboxread.Row) error,
) error {
	indexes := map[poison.Name][]int{}
	for i := range rows {
		indexes[rows[i].Name] = append(indexes[rows[i].Name], i)
	}

	scan := outboxread.Scan{ConnCache: new(outboxread.ConnCache)}
	defer scan.ConnCache.Close()

	seen := map[poison.Name]bool{}
	for _, named := range rows.ByTable() {
		table, err := r.findTable(named.Table)
		if err != nil {
			return err
		}

		s := outboxread.Selection{IDs: outboxread.NewIDSelection(named)}
		_, err = r.Server.ReadTable(ctx, table, s, scan, func(row *outboxread.Row) error {
			name := nameByKey(named, row)
			// A table without a primary key is searched by its id column, which may not be unique.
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

// findTable returns the watched table with the given name, as the binlog spells it. It prefers an exact match to one
// that ignores case. If no table matches, the table may have been dropped, or access to it may be denied. findTable
// then returns a Table with only the name, so that the attempt to read it shows which is the case.
func (r Reader) findTable(text string) (*outboxread.Table, error) {
	name, err := router.ParseTableName(text)
	tables := r.Rules.Tables

	i := slices.IndexFunc(tables, func(t outboxread.Table) bool { return t.Name == catalog.TableName(name) })
	if i < 0 {
		i = slices.IndexFunc(tables, func(t outboxread.Table) bool {
			return strings.EqualFold(router.TableName(t.Name).String(), text)
		})
	}
	if i < 0 {
		return &outboxread.Table{Name: catalog.TableName(name)}, err
	}
	return &tables[i], nil
}

// nameByKey returns the Name of a row that was read from a table. It uses the key columns in named, which are those
// that identified the row in its INSERT, so that the two names can be compared. A nil Key stands for the column id.
func nameByKey(named loss.Rows, row *outboxread.Row) poison.Name {
	if named.Key == nil {
		return poison.Name{Table: named.Table, ID: loss.ID(string(row.ID))}
	}

	var values []string
	for _, column := range named.Key {
		values = append(values, string(row.AppendText(nil, row.Column(column))))
	}
	return poison.Name{Table: named.Table, Key: loss.ID(named.Key...), ID: loss.ID(values...)}
}

// checksumOf returns a checksum of a row's values. It uses no random seed, because the relay compares its result with
// that of fix, which is another process. The result is never 0, which stands for a missing row.
func checksumOf(cells []event.Cell) uint64 {
	h := fnv.New64a()
	for _, c := range cells {
		h.Write(binary.AppendUvarint([]byte{byte(c.State)}, uint64(len(c.Raw))))
		h.Write(c.Raw)
	}
	return h.Sum64() | 1
}
