package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
)

// This file looks again at rows that Recent.Pair has found, which it read from the table or from the binlog.

// KeyCondition returns the SQL that selects a row, or "" if the table has no key.
func (t *Table) KeyCondition(row *outboxread.Row) string {
	return quote.Join(t.Key, " AND ", func(name string) string {
		return sqlname.Quote(name) + " = " + literal(row, row.Column(name))
	})
}

// Meeting returns those results of KeyCondition whose rows are in the table now, and meet a condition.
func Meeting(ctx context.Context, o Options, table *outboxread.Table, keys []string, where string) ([]string, error) {
	server := newRowFilter(&o, table, nil)
	defer server.close()

	var found []string
	for chunk := range slices.Chunk(keys, filteredRows) {
		var cases strings.Builder
		for i, key := range chunk {
			fmt.Fprintf(&cases, " WHEN %s THEN %d", key, i)
		}
		numbers, err := server.ask(ctx, fmt.Sprintf("SELECT CASE%s END FROM %s WHERE (%s) AND (%s\n)",
			&cases, sqlname.QuoteTable(table.Name), strings.Join(chunk, " OR "), where))
		if err != nil {
			return nil, err
		}

		for i, key := range chunk {
			if slices.Contains(numbers, strconv.Itoa(i)) {
				found = append(found, key)
			}
		}
	}
	return found, nil
}

// Inserts visits the INSERTs of the named rows, as far as the binlog has them. It removes their names from wanted.
func (r *Recent) Inserts(
	ctx context.Context, o Options, table *outboxread.Table, wanted map[string]bool, visit func(*outboxread.Row) error,
) error {
	source := &rowSource{Options: &o, table: table}
	defer source.close()

	pick := func(row *outboxread.Row) error {
		name := o.Table.Name(row)
		if !wanted[name] {
			return nil
		}
		delete(wanted, name)
		if err := visit(row); err != nil || len(wanted) > 0 {
			return err
		}
		return errEnough
	}
	for _, delay := range []time.Duration{time.Minute, earlyRecords} {
		if err := r.binlogReader(source, delay)(ctx, pick); errors.Is(err, errEnough) {
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Outdated reports whether a topic may have got records since they were read.
func (r *Recent) Outdated(ctx context.Context) bool {
	endsOf := r.cluster.OffsetsOfAll(ctx, r.Partitions, sarama.OffsetNewest)
	for topic, before := range r.ends {
		if now, err := endsOf(topic); err != nil || !slices.Equal(now, before) {
			return true
		}
	}
	return false
}
