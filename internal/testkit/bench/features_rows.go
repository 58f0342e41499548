package main

// This file has the rows that the features read: an order in each encoding, and a registry with the order's schemas.

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"outbox-relay/internal/app/setup"
)

const (
	orderKinds        = 200
	rowsOfKey         = 20
	rowsOfTransaction = 200
)

// purgeBinlog ends with a transaction, because source.start cannot be an empty GTID set.
const purgeBinlog = "RESET BINARY LOGS AND GTIDS; CREATE DATABASE IF NOT EXISTS " + database

// featureRows describes the contents of the outbox table.
type featureRows struct {
	column  string // the type of the payload
	encode  encoding
	share   int  // The input's rows are divided by this, for the features that take long for each row.
	purged  bool // The rows are no longer in the binlog.
	changed bool // A run changes the rows, so each run needs new ones.
}

// count returns the number of rows. A minimum keeps the start of the process from dominating a run.
func (r featureRows) count(in input) int { return max(in.rows/r.share, 200) }

// write replaces the database, and sets Start to the position before the rows. The rows are the last in the binlog.
func (r featureRows) write(ctx context.Context, s *servers, in input) error {
	db, err := s.open()
	if err != nil {
		return err
	}
	defer db.Close()
	table, err := setup.OutboxDDL(outboxOfBench, !r.changed)
	if err != nil {
		return err
	}
	for _, statement := range []string{
		"DROP DATABASE IF EXISTS " + database, "CREATE DATABASE " + database, table,
		"ALTER TABLE " + outboxOfBench + " MODIFY payload " + r.column + " NOT NULL",
		purgeBinlog,
	} {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("running %q: %w", statement, err)
		}
	}
	if s.Start, err = executed(ctx, db); err != nil {
		return err
	}

	count := r.count(in)
	for first := 0; first < count; first += rowsOfTransaction {
		var values []string
		for n := first; n < min(first+rowsOfTransaction, count); n++ {
			o := newOrder(n, in.lines)
			values = append(values, fmt.Sprintf("('order', '%d', '%s', 'event-%08d', %s)",
				n%(count/rowsOfKey), o.kind, n, r.encode.literal(o)))
		}
		_, err := db.ExecContext(ctx, "INSERT INTO "+outboxOfBench+
			" (aggregate_type, aggregate_id, event_type, idempotency_key, payload) VALUES "+strings.Join(values, ","))
		if err != nil {
			return err
		}
	}
	if r.purged {
		_, err = db.ExecContext(ctx, purgeBinlog)
	}
	return err
}

type encoding int

const (
	asJSON encoding = iota
	asAvro
	asProtobuf
)

// literal returns the order as a value in SQL.
func (e encoding) literal(o order) string {
	switch e {
	case asAvro:
		return fmt.Sprintf("X'%x'", o.avro())
	case asProtobuf:
		return fmt.Sprintf("X'%x'", o.protobuf())
	default:
		return "'" + o.json() + "'"
	}
}

type order struct {
	id                      int
	kind, name, email, note string
	total                   float64
	lines                   []orderLine
}

type orderLine struct {
	sku      string
	quantity int
	price    float64
}

func newOrder(n, lines int) order {
	o := order{
		id: n, kind: fmt.Sprint("k", n%orderKinds), name: fmt.Sprint("Customer number ", n),
		email: fmt.Sprintf("c%d@example.com", n), note: "deliver to the side door please", total: 1234.56 + float64(n),
	}
	for i := range lines {
		o.lines = append(o.lines, orderLine{fmt.Sprintf("SKU-%d-%d", i, n), i + 1, 19.99 + float64(i)})
	}
	return o
}

func (o order) json() string {
	var lines []string
	for _, l := range o.lines {
		lines = append(lines, fmt.Sprintf(`{"sku": %q, "quantity": %d, "price": %v}`, l.sku, l.quantity, l.price))
	}
	return fmt.Sprintf(`{"id": %d, "kind": %q, "customer": {"name": %q, "email": %q}, "total": %v, "note": %q, `+
		`"lines": [%s]}`, o.id, o.kind, o.name, o.email, o.total, o.note, strings.Join(lines, ", "))
}

func (o order) avro() []byte {
	var b []byte
	long := func(n int) { b = binary.AppendVarint(b, int64(n)) }
	text := func(s string) { b = append(binary.AppendVarint(b, int64(len(s))), s...) }
	double := func(f float64) { b = binary.LittleEndian.AppendUint64(b, math.Float64bits(f)) }

	long(o.id)
	text(o.kind)
	text(o.name)
	text(o.email)
	double(o.total)
	text(o.note)
	long(len(o.lines))
	for _, l := range o.lines {
		text(l.sku)
		long(l.quantity)
		double(l.price)
	}
	long(0) // ends the array
	return b
}

func (o order) protobuf() []byte {
	long := func(b []byte, field protowire.Number, n int) []byte {
		return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), uint64(n))
	}
	text := func(b []byte, field protowire.Number, s string) []byte {
		return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), s)
	}
	double := func(b []byte, field protowire.Number, f float64) []byte {
		return protowire.AppendFixed64(protowire.AppendTag(b, field, protowire.Fixed64Type), math.Float64bits(f))
	}

	b := text(long(nil, 1, o.id), 2, o.kind)
	b = text(b, 3, string(text(text(nil, 1, o.name), 2, o.email)))
	b = text(double(b, 4, o.total), 5, o.note)
	for _, l := range o.lines {
		b = text(b, 6, string(double(long(text(nil, 1, l.sku), 2, l.quantity), 3, l.price)))
	}
	return b
}

// orderSchemas has a schema of each type. Its subject is the name of that type.
var orderSchemas = map[string]string{
	"AVRO": `{"type": "record", "name": "Order", "fields": [
		{"name": "id", "type": "long"}, {"name": "kind", "type": "string"},
		{"name": "customer", "type": {"type": "record", "name": "Customer", "fields": [
			{"name": "name", "type": "string"}, {"name": "email", "type": "string"}]}},
		{"name": "total", "type": "double"}, {"name": "note", "type": "string"},
		{"name": "lines", "type": {"type": "array", "items": {"type": "record", "name": "Line", "fields": [
			{"name": "sku", "type": "string"}, {"name": "quantity", "type": "long"}, {"name": "price", "type": "double"}]}}}]}`,
	"JSON": `{"type": "object", "required": ["id", "kind", "customer", "total", "note", "lines"], "properties": {
		"id": {"type": "integer"}, "kind": {"type": "string"},
		"customer": {"type": "object", "required": ["name", "email"], "properties": {
			"name": {"type": "string"}, "email": {"type": "string"}}},
		"total": {"type": "number"}, "note": {"type": "string"},
		"lines": {"type": "array", "items": {"type": "object", "required": ["sku", "quantity", "price"], "properties": {
			"sku": {"type": "string"}, "quantity": {"type": "integer"}, "price": {"type": "number"}}}}}}`,
	"PROTOBUF": `syntax = "proto3";
		message Order {
			int64 id = 1; string kind = 2; Customer customer = 3; double total = 4; string note = 5; repeated Line lines = 6;
		}
		message Customer { string name = 1; string email = 2; }
		message Line { string sku = 1; int64 quantity = 2; double price = 3; }`,
}

// orderRegistry simulates a Schema Registry. The relay caches schemas, so a real one would give the same figures.
func orderRegistry() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /schemas/types", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `["AVRO", "JSON", "PROTOBUF"]`)
	})
	mux.HandleFunc("GET /subjects/{type}/versions/latest", func(w http.ResponseWriter, r *http.Request) {
		kind := r.PathValue("type")
		_ = json.NewEncoder(w).Encode(map[string]any{"id": 1, "version": 1, "schemaType": kind, "schema": orderSchemas[kind]})
	})
	return mux
}
