package verify

import (
	"cmp"
	"context"
	"slices"

	"outbox-relay/internal/readback/outboxread"
)

// A record has a ZEROFILL, FLOAT(M,D) or DOUBLE(M,D) column as SELECT prints it, such as 00042. But the binlog does not
// show that padding, so the relay publishes the plain number, 42, if it cannot see the column's definition. Earlier
// releases always did. Such a record has delivered its row, so this file adds it to the row's expected records.

// addPlainRecords adds to d a counterpart without padding for each expected record that has any.
func (b *recordBuilder) addPlainRecords(ctx context.Context, row *outboxread.Row, d *expectedSet) error {
	if !row.Table.HasPaddedColumn() {
		return nil
	}

	for i := range 1 + len(d.alternatives) {
		// As in addEarlierRecords, the slot after the last alternative still has the buffers of an earlier row.
		n := len(d.alternatives)
		d.alternatives = slices.Grow(d.alternatives, 1)
		padded, plain := &d.expectedRecord, &d.alternatives[:n+1][n]
		if i > 0 {
			padded = &d.alternatives[i-1]
		}
		if !padded.matchesRule {
			continue
		}

		skipsPoison := func(int) bool { return false }
		if err := b.buildWithRules(ctx, padded.rules.WithoutPadding(), skipsPoison, row, plain); err != nil {
			return err
		}
		// Only a record counts. If a rule would ignore the plain number, that must not excuse a missing row.
		if plain.routing.has(isPoison|matchesNoRule) || plain.content == padded.content {
			continue
		}

		plain.periods = cmp.Or(padded.periods, configuredPeriod)
		plain.routing |= usesEarlierRules | padded.routing&mustNotBeRepaired
		plain.inexact |= padded.inexact
		d.alternatives = d.alternatives[:n+1]
	}
	return nil
}
