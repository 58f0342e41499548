package verify

import (
	"context"

	"outbox-relay/internal/mysql/jsonpath"
)

// compareNormalizing compares without parsing any record. If values differ, it compares again with a normalizer.
func compareNormalizing(ctx context.Context, newRun func() *run) (*Report, error) {
	report, err := newRun().compare(ctx)
	if err != nil || !report.run.valuesDiffer {
		return report, err
	}
	report.Close()
	r := newRun()
	r.normalizes = true
	return r.compare(ctx)
}

// maxNormalized bounds the memory of a normalizer.
const maxNormalized = 1 << 20

// normalizer recognizes the record of a row whose text column has since become JSON. MySQL then changes the spaces,
// the escapes and the order of the members. The zero value is ready.
type normalizer struct {
	evaluator jsonpath.Evaluator
	whole     jsonpath.Path
	text      []byte
}

// hash returns the hash of a value as a JSON column would print it, or 0 if it is too large or not JSON.
func (n *normalizer) hash(value []byte) uint64 {
	if len(value) == 0 || len(value) > maxNormalized {
		return 0
	}
	text, found, err := n.evaluator.Text(n.text[:0], value, &n.whole)
	if err != nil || !found {
		return 0
	}
	n.text = text
	return hashOf(text)
}
