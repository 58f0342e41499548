package value_test

import (
	"bytes"
	"errors"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
)

func TestPrinterFindsAnInvalidByteAtEveryOffset(t *testing.T) {
	t.Parallel()
	const utf8mb4 = 255
	col := &event.Column{Type: event.ColumnVarchar, Collation: utf8mb4}
	var printer value.Printer
	for length := range 70 {
		text := bytes.Repeat([]byte{'a'}, length)
		if got, err := printer.Append(nil, col, text); err != nil || !bytes.Equal(got, text) {
			t.Errorf("%q is printed as %q, %v", text, got, err)
		}
		for at := range length {
			text[at] = 0x80
			if _, err := printer.Append(nil, col, text); !errors.Is(err, value.ErrMalformed) {
				t.Errorf("%q: %v", text, err)
			}
			text[at] = 'a'
		}
	}
}
