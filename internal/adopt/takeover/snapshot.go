package takeover

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/support/quote"
)

// snapshotGaps says where the records contradict SnapshotWhere. The old sender has failed and retried since init wrote
// that condition. Call it after readFates.
func (c *comparison) snapshotGaps(ctx context.Context) (gaps []string, err error) {
	if c.SnapshotWhere == "" || c.Table.Pending == "" || len(c.Table.Key) == 0 {
		return nil, nil
	}
	meeting := func(keys []string, where string) (found []string) {
		if err == nil {
			found, err = watch.Meeting(ctx, c.Options.Options, c.Outbox, keys, where)
		}
		return found
	}
	selected, pending := "("+c.SnapshotWhere+"\n)", "("+c.Table.Pending+")"
	omitted, marked := selected+" IS NOT TRUE", pending+" IS NOT TRUE"

	// One statement tests both conditions, because the old sender may mark a row at any time.
	unsent, _, newer := c.passedOver()
	failed := meeting(keysOf(slices.Concat(unsent, newer)), pending+" AND "+omitted)
	if left := slices.Concat(failed, meeting(c.fates.Stamped, omitted)); len(left) > 0 {
		gaps = append(gaps, fmt.Sprintf("snapshot.where leaves out %s without a record in Kafka, such as %s; to "+
			"publish such rows, "+
			"make them pending once the existing publisher has stopped", quote.Count(len(left), "recent row"), left[0]))
	}

	if repeated := meeting(c.fates.Sent, selected+" AND "+marked); len(repeated) > 0 {
		gaps = append(gaps, fmt.Sprintf("snapshot.where would duplicate %s that the existing publisher has already "+
			"published, such as %s; "+
			"run init again for a condition that leaves them out", quote.Count(len(repeated), "recent row"), repeated[0]))
	}
	return gaps, err
}
