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
	o      Options
	life   time.Duration
	topics []string
	first  []string

	link *Link
	stop context.CancelFunc
}

// StartWatch connects to one of o.Bootstrap, or returns nil if none responds. The watch closes itself after life, or at
// the first change. topics must not be empty.
func StartWatch(ctx context.Context, o Options, topics []string, life time.Duration) *Watch {
	w := &Watch{o: o, life: life, topics: topics}
	if w.first = w.connect(ctx); w.first == nil {
		return nil
	}
	return w
}

// connect logs in and returns the result of describe. If no broker responds, it closes the watch.
func (w *Watch) connect(ctx context.Context) []string {
	alive, stop := context.WithTimeout(context.WithoutCancel(ctx), w.life)
	w.stop = stop
	for _, addr := range ResponsiveFirst(w.o.Bootstrap) {
		link, err := DialWithin(ctx, alive, &w.o, addr, watchRead)
		if err != nil {
			continue
		}
		context.AfterFunc(alive, link.Close)
		w.link = link
		if facts := w.describe(); facts != nil {
			return facts
		}
	}
	w.close()
	return nil
}

func (w *Watch) close() {
	w.stop()
	w.link = nil
}

// Renew replaces the connection of an open watch, and begins its life again. If the login fails, the watch is closed.
// w may be nil.
func (w *Watch) Renew(ctx context.Context) {
	if w != nil && w.link != nil {
		w.close()
		w.connect(ctx)
	}
}

// Unchanged reports whether the broker responds as it did at the start. It is false for a nil or closed watch.
func (w *Watch) Unchanged() bool {
	if w == nil || w.link == nil {
		return false
	}
	if w.link.Dead() || !slices.Equal(w.describe(), w.first) {
		w.close()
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
