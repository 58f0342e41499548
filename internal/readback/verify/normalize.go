package verify

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

// When a text column is changed to JSON, MySQL reformats its values: it changes the spaces, the escapes and the order
// of the members. A row that was published as {"b":1,"a":2} then reads {"a": 2, "b": 1}, and would be reported as
// different from its record. An upgrade from MySQL 5.7 has a similar effect on numbers such as 1.0.
//
// This file normalizes the values of records in the same way, so that such rows count as delivered. Parsing every
// record is expensive, so that is done only in a second comparison, after the first has found a differing value.

// compareNormalizing runs a comparison, and repeats it with JSON normalization if a record had a row's id and key but
// another value. It calls newRun to set up each attempt. Verify, Trace and CompareLeftovers all compare through it.
func compareNormalizing(ctx context.Context, newRun func() *run) (*Report, error) {
	first := newRun()

	// Only a trace sets onRow here. A trace repairs nothing, so it can use a faster way to read the binlog, which assumes
	// that the columns have not changed. If they have, the read fails with ErrReadAgain and is repeated in the normal way.
	first.source.readsBinlogOnce = first.onRow != nil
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

// maxNormalizedSize is the size in bytes of the largest value that is normalized. It limits the memory for parsing.
const maxNormalizedSize = 1 << 20

// jsonNormalizer reformats the values of records as a JSON column would. The zero value is ready to use.
type jsonNormalizer struct {
	evaluator jsonpath.Evaluator
	whole     jsonpath.Path // the empty path, which selects the whole document
	text      []byte        // a reused buffer
}

// hash returns the hash of value as a JSON column would print it, or 0 if the value is too large or is not JSON.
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

// hashWithoutPointZero returns the hash of a JSON text from which the ".0" at the end of each number has been removed.
// MySQL 5.7 prints 1 where later versions print 1.0. Text inside strings is not changed.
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
