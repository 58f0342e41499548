package conn

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

// watchRead is the timeout of a Watch's requests.
const watchRead = 2 * time.Second

// Watch notices, over one connection, a change of the brokers or of some topics' leaders and visibility. It does not
// ask for authorized operations: Amazon MSK would log a denial for each that the user lacks. It is not safe for
// concurrent use.
type Watch struct {
	link   *Link
	stop   context.CancelFunc
	topics []string
	first  []string
}

// StartWatch connects to one of o.Bootstrap, or returns nil if none responds. The watch closes itself after life, or at
// the first change. topics must not be empty.
func StartWatch(ctx context.Context, o Options, topics []string, life time.Duration) *Watch {
	o.Version = sarama.V3_7_0_0
	alive, stop := context.WithTimeout(context.WithoutCancel(ctx), life)
	for _, addr := range o.Bootstrap {
		link, err := DialWithin(ctx, alive, &o, addr, watchRead)
		if err != nil {
			continue
		}
		context.AfterFunc(alive, link.Close)
		w := &Watch{link: link, stop: stop, topics: topics}
		w.first = w.describe()
		if w.first != nil {
			return w
		}
	}
	stop()
	return nil
}

// Unchanged reports whether the broker responds as it did at the start. It is false for a nil or closed watch.
func (w *Watch) Unchanged() bool {
	if w == nil {
		return false
	}
	if w.link.Dead() || !slices.Equal(w.describe(), w.first) {
		w.stop()
		return false
	}
	return true
}

// describe returns the metadata in a form that can be compared, or nil after an error.
func (w *Watch) describe() (facts []string) {
	meta, err := w.link.Broker.GetMetadata(sarama.NewMetadataRequest(sarama.V3_7_0_0, w.topics))
	if err != nil {
		return nil
	}
	for _, b := range meta.Brokers {
		facts = append(facts, b.Addr())
	}
	for _, t := range meta.Topics {
		facts = append(facts, fmt.Sprintf("%s %d", t.Name, t.Err))
		for _, p := range t.Partitions {
			facts = append(facts, fmt.Sprintf("%s/%d %d", t.Name, p.ID, p.Leader))
		}
	}
	slices.Sort(facts)
	return facts
}
