package afterpublish

import (
	"bytes"
	"compress/zlib"
	"encoding/json"
	"errors"
	"io"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedProgress(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[*markingProgress](), `
		{"spans":[{"rules":[{"table":"s1","when":{"s2":["s3"]},"when_not":{"s4":["s5"]}}],"published":"",
		"marked":"","columns":6,"latest_micros":7,"before":[{"gtid":"s8","rows":9,"commit_micros":10}],
		"begun":[{"gtid":"s11","rows":12,"commit_micros":13}],"excluded":"","unlisted":{"transactions":"",
		"fingerprint":"s14","topic_skips":[{"topic":"s15","through":"","latest_micros":16,"listed":"",
		"first":{"17":["s18"]},"partitions":19,"snapshot":true,"dead_letter":true,"rules":"s20"}]},"passed":"",
		"waiting":[{"Schema":"s21","Name":"s22"}]}],"emptied":{"s23":""},"delayed":true}`)
	pinned.JSON(t, []any{&markingProgress{}, &binlogSegment{}, unlistedFailures{}, outbox.Selector{}}, `
		[{"spans":null},{"rules":null,"published":null,"marked":null,"latest_micros":0,"excluded":null},
		{"transactions":null,"fingerprint":""},{"table":""}]`)

	if !HasDelayedDeletes(json.RawMessage(`{"delayed":true}`)) {
		t.Error("the stored key of the delayed deletes is not recognized")
	}
}

func TestPinnedBatch(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[batch](), `
		{"table":{"Schema":"s1","Name":"s2"},"key":["s3"],"columns":[{"name":"s4","form":"s5"}],
		"rows":[{"key":["s6"],"sums":[7],"failure":"s8"}]}`)
	pinned.JSON(t, []any{batch{}, checksumColumn{}, row{}}, `
		[{"table":{"Schema":"","Name":""},"key":null,"columns":null,"rows":null},{"name":"","form":""},{"key":null,
		"sums":null}]`)
}

// The rows of a stored batch are compared with the table by whichever release runs next.
func TestPinnedRowChecksums(t *testing.T) {
	t.Parallel()
	table := &event.Table{Columns: []event.Column{
		{Name: "id", Type: event.ColumnLong, PrimaryKey: true},
		{Name: "null", Type: event.ColumnLong},
		{Name: "absent", Type: event.ColumnLong},
	}}
	cells := []event.Cell{
		{State: event.CellValue, Raw: []byte{42, 0, 0, 0}}, {State: event.CellNull}, {State: event.CellAbsent},
	}
	var id rowIdentifier
	identified := id.identify(&binlog.Row{Table: table, Cells: cells}, []string{"id"})
	pinned.JSON(t, identified, `{"key":["42"],"sums":[841265288,-1,-2]}`)
}

// The output of zlib may differ between versions of Go, so only its content is compared.
func TestPinnedCompressedLists(t *testing.T) {
	t.Parallel()
	// Go 1.26 wrote these.
	const (
		failed   = "eJyqVjJONTRMSzQx1zU3TE7UNTRMNdS1TDU21k22MEhMtDQxsjQ1M7IyVzZUslIqyc+Pz0ksSk9VquUCBAAA//+uVw9Q"
		selected = "eJw0yzuqQyEUheH+DuOvd3PzxkGkSSkW5uAhIe4jaCQEce7BPLrF4v9s4+7PMWAap+kS1GMo/whHr2HsFV24hSfGUtY4" +
			"YUqx6lIwtrF8qw3CnLKOvaU7IafHJ/nZ3bCl6nj3Tpj9Ndb81ge66+7vFQAA///UPCq7"
	)
	var p markingProgress
	if err := json.Unmarshal([]byte(`{"spans":[{"failed":"`+failed+`"}],"selected":"`+selected+`"}`), &p); err != nil {
		t.Fatal(err)
	}

	// Decoding into []byte undoes only the base64.
	var again struct {
		Spans []struct {
			Failed []byte `json:"failed"`
		} `json:"spans"`
		Selected []byte `json:"selected"`
	}
	text, err := json.Marshal(&p)
	if err := errors.Join(err, json.Unmarshal(text, &again)); err != nil {
		t.Fatal(err)
	}
	pinned.JSON(t, inflated(t, again.Spans[0].Failed), `{"3e11fa47-71ca-11e1-9e33-c80aa9429562:7#1":"too_large"}`)
	pinned.JSON(t, inflated(t, again.Selected), `
		[{"table":{"Schema":"s1","Name":"s2"},"key":["s3"],"columns":[{"name":"s4","form":"s5"}],
		"rows":[{"key":["s6"],"sums":[7],"failure":"s8"}]}]`)
}

func inflated(t *testing.T, compressed []byte) json.RawMessage {
	t.Helper()
	r, err := zlib.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
