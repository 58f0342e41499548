package main

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/app/setup"
)

const foreignTable = `CREATE TABLE orders (
  id          BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  customer_id BIGINT UNSIGNED NOT NULL,
  state       VARCHAR(32)     NOT NULL,
  total       DECIMAL(12,2)   NOT NULL,
  note        VARCHAR(255)    NOT NULL,
  changed_at  DATETIME(6)     NOT NULL DEFAULT CURRENT_TIMESTAMP(6)
) ENGINE=InnoDB`

const (
	database      = "app"
	aggregateType = "order"
	aggregates    = 5000 // different keys, unless the workload has a number of its own
	writers       = 4
)

// workload says what a backlog is made of.
type workload struct {
	Name       string
	Rows       int  // outbox rows
	PerTx      int  // outbox rows of a transaction
	Foreign    int  // foreign rows of a transaction
	JSON       int  // bytes of a payload, about
	Keys       int  // different ones, 0 for aggregates; of one key all rows go to one partition
	Tables     int  // outbox tables that take transactions in turn, 0 for one
	Partitions int  // of each topic
	Topics     int  // that take rows in turn, 0 for one
	UUIDs      bool // the primary key is a UUID, and an AUTO_INCREMENT column is beside it
	Rollbacks  int  // percent of the transactions that are rolled back once before they commit
	Compressed bool // transactions are compressed in the binlog
	Long       bool // so many rows that the JVM of Debezium has compiled what it needs long before the end: the relay beside it, at its fastest

	newKey func() string // returns an idempotency key; if it is nil, they are numbered
}

var workloads = []workload{
	{Name: "mixed", Rows: 300_000, PerTx: 10, Foreign: 10, JSON: 290, Partitions: 4},
	{Name: "single", Rows: 120_000, PerTx: 1, JSON: 290, Partitions: 4},
	{Name: "sparse", Rows: 60_000, PerTx: 1, Foreign: 100, JSON: 290, Partitions: 4},
	{Name: "large", Rows: 20_000, PerTx: 10, JSON: 10_000, Partitions: 4},
	{Name: "small", Rows: 300_000, PerTx: 10, Foreign: 10, JSON: 100, Partitions: 4},
	{Name: "one-key", Rows: 200_000, PerTx: 10, Foreign: 10, JSON: 290, Keys: 1, Partitions: 4},
	{Name: "partitions", Rows: 400_000, PerTx: 10, Foreign: 10, JSON: 290, Partitions: 64},
	{Name: "compressed", Rows: 200_000, PerTx: 10, Foreign: 10, JSON: 290, Partitions: 4, Compressed: true},
	{Name: "4kb", Rows: 40_000, PerTx: 10, Foreign: 10, JSON: 4000, Partitions: 4},
	{
		Name: "varied", Rows: 300_000, PerTx: 10, Foreign: 10, JSON: 290, Partitions: 4,
		Topics: 20, UUIDs: true, Rollbacks: 1,
	},
	{Name: "mixed-long", Rows: 2_000_000, PerTx: 10, Foreign: 10, JSON: 290, Partitions: 4, Long: true},
	{Name: "large-long", Rows: 80_000, PerTx: 10, JSON: 10_000, Partitions: 4, Long: true},
}

func workloadNamed(name string) (workload, error) {
	for _, w := range workloads {
		if w.Name == name {
			return w, nil
		}
	}
	return workload{}, fmt.Errorf("no workload %q: one of %s", name, workloadNames())
}

func workloadNames() string {
	var names []string
	for _, w := range workloads {
		names = append(names, w.Name)
	}
	return strings.Join(names, ", ")
}

func (w workload) String() string {
	compressed, keys := "", ""
	if w.Compressed {
		compressed = " compressed"
	}
	if w.Keys == 1 {
		keys = " of one key"
	}
	if w.UUIDs {
		keys = fmt.Sprintf(" with UUIDs, %d topics and %d%% rollbacks,", w.Topics, w.Rollbacks)
	}
	return fmt.Sprintf("%s: %d outbox rows%s of about %d bytes of JSON in %d%s transactions "+
		"of %d outbox and %d unwatched rows, %d partitions",
		w.Name, w.Rows, keys, w.JSON, w.transactions(), compressed, w.PerTx, w.Foreign, w.Partitions)
}

func (w workload) transactions() int { return (w.Rows + w.PerTx - 1) / w.PerTx }

// outboxName is the name of outbox table i.
func outboxName(i int) string {
	if i == 0 {
		return "outbox_events"
	}
	return fmt.Sprintf("outbox_events_%d", i)
}

// topicsOf returns all topics of a run, from the name of the first.
func (w workload) topicsOf(first string) []string {
	topics := []string{first}
	for i := 1; i < w.Topics; i++ {
		topics = append(topics, first+strconv.Itoa(i))
	}
	return topics
}

// uuidDigits is how many hexadecimal digits at the end of a UUID number its row.
const uuidDigits = 12

// uuidOf returns the UUID of row n. Their order is not that of the rows.
func uuidOf(n int) string {
	return fmt.Sprintf("%08x-0000-4000-8000-%0*x", uint32(n)*2654435761, uuidDigits, n+1)
}

// tables is what a rule calls the outbox tables.
func (w workload) tables() string {
	if w.Tables > 1 {
		return outboxName(0) + "%"
	}
	return outboxName(0)
}

// createTables makes the database again, with the recommended outbox table.
func createTables(ctx context.Context, db *sql.DB) error {
	outboxTable, err := setup.OutboxDDL(outboxName(0), true)
	if err != nil {
		return err
	}

	for _, s := range []string{"DROP DATABASE IF EXISTS " + database, "CREATE DATABASE " + database} {
		if _, err := db.ExecContext(ctx, s); err != nil {
			return fmt.Errorf("running %q: %w", s, err)
		}
	}
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, s := range []string{"USE " + database, outboxTable, foreignTable} {
		if _, err := conn.ExecContext(ctx, s); err != nil {
			return fmt.Errorf("creating the tables: %w", err)
		}
	}
	return nil
}

// write commits the workload with a few connections at once. It blocks until all is committed.
func (w workload) write(ctx context.Context, open func() (*sql.DB, error)) error {
	db, err := open()
	if err != nil {
		return err
	}
	defer db.Close()
	var next atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range writers {
		group.Go(func() error { // ends with the last transaction or the first error
			for {
				n := int(next.Add(1)) - 1
				if n >= w.transactions() {
					return nil
				}
				statements := w.transaction(n)
				if n%100 < w.Rollbacks {
					statements = strings.TrimSuffix(statements, "COMMIT") + "ROLLBACK;" + statements
				}
				if _, err := db.ExecContext(ctx, statements); err != nil {
					return fmt.Errorf("writing transaction %d: %w", n, err)
				}
			}
		})
	}
	return group.Wait()
}

// transaction gives transaction n as one text of several statements.
func (w workload) transaction(n int) string {
	var b strings.Builder
	if w.Compressed {
		b.WriteString("SET SESSION binlog_transaction_compression = ON;")
	}
	b.WriteString("BEGIN;")
	if w.Foreign > 0 {
		b.WriteString(w.foreignInsert(n) + ";")
	}
	columns, types := "aggregate_type, aggregate_id, event_type, payload, idempotency_key", w.topicsOf(aggregateType)
	if w.UUIDs {
		columns += ", id"
	}
	b.WriteString("INSERT INTO " + database + "." + outboxName(n%max(w.Tables, 1)) + " (" + columns + ") VALUES ")
	first := n * w.PerTx
	keys := w.Keys
	if keys == 0 {
		keys = aggregates
	}
	for i := first; i < min(first+w.PerTx, w.Rows); i++ {
		if i > first {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, "('%s',%d,'OrderCreated','", types[i%len(types)], i*7919%keys)
		writeJSON(&b, i, w.JSON)
		b.WriteString("','" + w.keyOf(i) + "'")
		if w.UUIDs {
			b.WriteString(",'" + uuidOf(i) + "'")
		}
		b.WriteByte(')')
	}
	b.WriteString(";COMMIT")
	return b.String()
}

// keyOf returns the idempotency key of row n.
func (w workload) keyOf(n int) string {
	if w.newKey != nil {
		return w.newKey()
	}
	return fmt.Sprintf("order-created-%08d", n)
}

// foreignInsert gives the foreign rows of transaction n as one statement.
func (w workload) foreignInsert(n int) string {
	var b strings.Builder
	b.WriteString("INSERT INTO " + database + ".orders (customer_id, state, total, note) VALUES ")
	for i := range w.Foreign {
		if i > 0 {
			b.WriteByte(',')
		}
		id := n*w.Foreign + i
		fmt.Fprintf(&b, "(%d,'created',%d.%02d,'deliver to the back door, ring twice; reference %d of this customer, kept for the support desk')", id%aggregates, id%900+1, id%100, id)
	}
	return b.String()
}

// writeJSON writes an order of about size bytes (100, or 200 and more), with what such documents have: nested objects, arrays, numbers of all kinds, texts beyond ASCII.
func writeJSON(b *strings.Builder, n, size int) {
	const least = 200 // of the document below
	if size < least {
		fmt.Fprintf(b, `{"orderId": %08d, "state": "created", "total": %d.%02d, "vip": %t, "name": "Zoë", "note": null}`, 10_000_000+n, n%900+100, n%90+10, n%7 == 0)
		return
	}
	start := b.Len()
	fmt.Fprintf(b, `{"orderId": %d, "customer": {"id": %d, "name": "Zoë Müller %d", "vip": %t}, "currency": "EUR", "total": %d.%02d, "discount": null, "note": "line one, line two", "lines": [`,
		n, n*31%100_000, n%1000, n%7 == 0, n%900+1, n%100)
	for i := 0; i == 0 || b.Len()-start < size-60; i++ {
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(`{"sku": "A-` + strconv.Itoa((n+i)%10_000) + `", "quantity": ` + strconv.Itoa(n%9+1) + `, "price": ` + strconv.Itoa((n+i)%500) + `.5}`)
	}
	fmt.Fprintf(b, `], "createdAt": "2026-01-%02dT10:%02d:00Z"}`, n%28+1, n%60)
}
