package verify

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

// compareNormalizing compares without parsing any record. If values differ, it compares again with a normalizer.
func compareNormalizing(ctx context.Context, newRun func() *run) (*Report, error) {
	first := newRun()
	first.source.readsBinlogOnce = first.onRow != nil // a trace, which repairs nothing
	report, err := first.compare(ctx)
	if errors.Is(err, outboxread.ErrReadAgain) {
		report, err = newRun().compare(ctx)
	}
	if err != nil || !report.valuesDiffer {
		return report, err
	}
	report.Close()
	r := newRun()
	r.builder.normalizesJSON = true
	return r.compare(ctx)
}

// maxNormalizedSize bounds the memory of a normalizer.
const maxNormalizedSize = 1 << 20

// jsonNormalizer recognizes the record of a row whose text column has since become JSON. MySQL then changes the spaces,
// the escapes and the order of the members. It also recognizes a record from before an upgrade of MySQL 5.7. The zero
// value is ready.
type jsonNormalizer struct {
	evaluator jsonpath.Evaluator
	whole     jsonpath.Path
	text      []byte
}

// hash returns the hash of a value as a JSON column would print it, or 0 if it is too large or not JSON.
func (n *jsonNormalizer) hash(value []byte) uint64 {
	if len(value) == 0 || len(value) > maxNormalizedSize {
		return 0
	}
	text, found, err := n.evaluator.Text(n.text[:0], value, &n.whole)
	if err != nil || !found {
		return 0
	}
	n.text = text
	return hashWithoutPointZero(text)
}

// hashWithoutPointZero returns the hash of a JSON text without the ".0" that ends a number. MySQL 5.7 does not print it, and
// its successors do.
func hashWithoutPointZero(text []byte) uint64 {
	if len(text) > 2*maxNormalizedSize || !bytes.Contains(text, []byte(".0")) {
		return hashOf(text)
	}
	out := make([]byte, 0, len(text))
	quoted, escaped := false, false
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case escaped:
			escaped = false
		case quoted:
			quoted, escaped = c != '"', c == '\\'
		case c == '"':
			quoted = true
		case bytes.HasPrefix(text[i:], []byte(".0")) && (i+2 == len(text) || strings.IndexByte(",]}", text[i+2]) >= 0):
			i++
			continue
		}
		out = append(out, c)
	}
	return hashOf(out)
}
