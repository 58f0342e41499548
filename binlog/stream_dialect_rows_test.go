package binlog

import (
	"bytes"
	"compress/zlib"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/sqltoken"
)

func mariaDBCompress(data []byte) []byte {
	out := bytes.NewBuffer([]byte{0x82, byte(len(data) >> 8), byte(len(data))})
	w := zlib.NewWriter(out)
	w.Write(data)
	w.Close()
	return out.Bytes()
}

// mariaDBSample returns a table map of (UUID, TEXT COMPRESSED, INET6, a hash), and the head and image of a row event.
func mariaDBSample() (tableMap, head, image []byte) {
	const id = "\x01\x00\x00\x00\x00\x00\x00\x00"
	text := mariaDBCompress(bytes.Repeat([]byte("ab"), 200))
	return []byte(id + "\x01d\x00\x01o\x00\x04\xfe\x8c\xfe\x08\x05\xfe\x10\x02\xfe\x10\x0f"), []byte(id + "\x04\x0f"),
		slices.Concat([]byte{0x08, 2, 0xab, 0xcd, byte(len(text)), 0}, text, []byte{2, 0, 1})
}

// convertingReader returns a reader that knows the sample's roles for whatever columns the table map has.
func convertingReader(t *testing.T, tableMap []byte) (*Reader, *event.Table) {
	table, err := event.FormatDescription{ServerVersion: "11.8.9-MariaDB"}.ParseTableMap(tableMap)
	if err != nil || len(table.Columns) < 2 {
		return nil, nil
	}
	r, err := newReader(Options{Start: new(gtid.Set), Memory: 1 << 30, RowLimit: 8 << 10})
	if err != nil {
		t.Fatal(err)
	}
	r.buf.size = 256
	layout := ddl.LayoutOf(table.Columns[:len(table.Columns)-1])
	for i := range layout {
		switch layout[i].Type {
		case event.ColumnString:
			layout[i].Role = []ddl.Role{ddl.UUID, ddl.INET4, ddl.INET6}[i%3]
		case event.ColumnTimestamp:
			layout[i].Role = ddl.RowEnd
		}
	}
	c := &rowbuf.Conversion{
		Logged: table, Selected: &event.Table{Columns: layout.Selected()}, Layout: layout, Needed: true,
	}
	r.watched.dialect.conversions = map[*event.Table]*rowbuf.Conversion{table: c}
	return r, table
}

// FuzzMariaDBRows checks that any bytes are either called corrupt or converted to rows that can be read back.
func FuzzMariaDBRows(f *testing.F) {
	tableMap, head, image := mariaDBSample()
	f.Add(tableMap, slices.Concat(head, image))
	f.Add(tableMap, slices.Concat(head, mariaDBCompress(image)))
	f.Add(tableMap, slices.Concat(head, mariaDBCompress(bytes.Repeat(image, 20))))
	f.Add(tableMap, append(make([]byte, wire.QueryPostHeader+1), mariaDBCompress([]byte("DROP TABLE d.o"))...))
	f.Add(tableMap, []byte("SET STATEMENT a=1 FOR ALTER TABLE o /*M! ADD IF NOT EXISTS u UUID */, CHARSET latin1"))
	f.Fuzz(func(t *testing.T, tableMap, body []byte) {
		r, table := convertingReader(t, tableMap)
		if r == nil {
			return
		}
		_, err := r.parseQuery(&wire.Event{Type: event.TypeQueryCompressed, Body: body})
		errs := []error{err}
		for _, kind := range []event.Type{event.TypeWriteRowsV1, event.TypeWriteRowsCompressed} {
			errs = append(errs, r.keepRows(&wire.Event{Type: kind, Body: body}, table, r.buf.rowsHead[:]))
		}
		for _, err := range errs {
			if err != nil && !errors.Is(err, wire.ErrCorrupt) {
				t.Fatalf("the reader would retry for ever: %v", err)
			}
		}
		var tx Transaction
		tx.rows.start(r.current.rows)
		for more := true; more; {
			if more, err = tx.NextRow(new(Row)); err != nil {
				t.Fatal(err)
			}
		}
		for _, e := range ddl.Effects(ddl.Statement{Text: body, Schema: "d", Mode: sqltoken.MariaDB, Unlogged: true}) {
			if e.Kind == ddl.Alter {
				e.Changes.Undo(e.Changes.Apply(ddl.Layout{{Name: "u"}}.WithPeriod()))
			}
		}
	})
}

func TestConvertingARowAllocatesNothing(t *testing.T) {
	tableMap, head, _ := mariaDBSample()
	r, table := convertingReader(t, tableMap)
	ev := &wire.Event{
		Type: event.TypeWriteRowsV1, Body: append(head, "\x08\x01u\x02\x00\x00t\x01i"...),
	}
	allocations := testing.AllocsPerRun(100, func() {
		r.current.rows.Reset()
		if err := r.keepRows(ev, table, nil); err != nil || r.current.rows.Len() != 1 {
			t.Fatal(err)
		}
	})
	if allocations != 0 {
		t.Errorf("%v allocations per row", allocations)
	}
}

func TestDamagedCompressedDataIsCorrupt(t *testing.T) {
	t.Parallel()
	good := mariaDBCompress([]byte("some text"))
	read := func(source io.Reader) error {
		var d wire.Deflated
		if err := d.Open(source); err != nil {
			return err
		}
		_, err := io.ReadFull(&d, make([]byte, d.Len()))
		return err
	}
	for i := range good {
		if err := read(bytes.NewReader(good[:i])); !errors.Is(err, wire.ErrCorrupt) {
			t.Errorf("cut at %d: %v", i, err)
		}
		lost := io.MultiReader(bytes.NewReader(good[:i]), iotest.ErrReader(io.ErrClosedPipe))
		if err := read(lost); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("connection lost at %d: %v", i, err)
		}
	}
	for _, i := range []int{1, 2, len(good) - 1} { // too long, too short, checksum
		bad := slices.Clone(good)
		if bad[i] ^= 1; !errors.Is(read(bytes.NewReader(bad)), wire.ErrCorrupt) {
			t.Errorf("damage in byte %d went unnoticed", i)
		}
	}
}
