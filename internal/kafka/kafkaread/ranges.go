package kafkaread

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/pace"
)

// Range is the offsets with From <= offset < End.
type Range struct {
	From, End int64
	// Unseen, if set, counts the offsets that hold a transaction marker or an aborted record. Like compaction, they
	// leave gaps between the visited records.
	Unseen *int64
	// Shared, if set, lets ReadTopics use the responses of other readers. The ranges of a call must have one Share.
	Shared *Shared
}

// noteUnseen takes a batch of such records, with its first and last offset.
func (r Range) noteUnseen(first, last, records int64) {
	if inside := min(last+1, r.End) - max(first, r.From); r.Unseen != nil && inside > 0 {
		*r.Unseen += min(inside, records)
	}
}

// Visit receives a record, which is valid during the call.
type Visit func(*sarama.ConsumerMessage) error

// ReadAll is Read for a range of each partition of a topic. The partitions of a broker share their requests, so only
// the records of each one are in order. hidden has an ErrOpenTransaction for each partition that was read in part.
func (c *Cluster) ReadAll(ctx context.Context, topic string, ranges []Range, visit Visit) (hidden []error, err error) {
	finish, err := c.ReadTopics(ctx, map[string][]Range{topic: ranges}, visit)
	if err != nil {
		return nil, err
	}
	return finish(topic)
}

// cursor is the unread part of a partition.
type cursor struct {
	partitionOf
	Range

	limit int32 // the bytes that its request asks for
	least int32 // likewise, that its next batch is known to need
}

func (u *cursor) done() bool { return u.From >= u.End }

// ReadTopics is ReadAll with requests that the topics share too. Its error is that of visit. The caller passes each
// topic to finish, which reads what needs retries or patience, and returns the results of ReadAll.
func (c *Cluster) ReadTopics(
	ctx context.Context, ranges map[string][]Range, visit Visit,
) (finish Lookup[[]error], err error) {
	cursors := make(map[string][]cursor, len(ranges))
	led := map[string][]*cursor{} // by the leader's address
	for topic, parts := range ranges {
		cursors[topic] = make([]cursor, len(parts))
		for n, part := range parts {
			if !part.Shared.covers(topic) {
				part.Shared = nil
			}
			u := &cursors[topic][n]
			*u = cursor{partitionOf: partitionOf{topic, int32(n)}, Range: part}
			if u.done() {
				continue
			}
			if leader, err := c.client.Leader(topic, u.number); err == nil {
				led[leader.Addr()] = append(led[leader.Addr()], u)
			}
		}
	}

	pacer := pace.FromContext(ctx)
	f := fetcher{clientID: c.o.ClientID, visit: func(m *sarama.ConsumerMessage) error {
		pacer.Step()
		return visit(m)
	}}
	defer f.close()
	for address, its := range led {
		if err := c.fetchTogether(ctx, &f, address, its); err != nil {
			return nil, err
		}
	}
	return func(topic string) ([]error, error) { return c.readRest(ctx, cursors[topic], visit) }, nil
}

// fetchTogether advances the cursors of one broker, for as long as any of them makes progress.
func (c *Cluster) fetchTogether(ctx context.Context, f *fetcher, address string, cursors []*cursor) error {
	for ctx.Err() == nil {
		var share *Share
		most := togetherBytes
		if pace.FromContext(ctx).Active() {
			most = pacedBytes
		}
		for _, u := range cursors {
			u.limit = c.sizes.limit(u, u.End, most)
			if u.Shared == nil {
				continue
			}
			share = u.Shared.share
			if err := u.Shared.replay(ctx, f, address, u); err != nil {
				return err
			}
		}
		cursors = slices.DeleteFunc(cursors, (*cursor).done)
		if len(cursors) == 0 {
			break
		}

		release := func() {}
		if share != nil {
			release = share.claim(address, cursors)
		}
		if release == nil {
			continue
		}
		blocks := c.fetchBlocks(ctx, f, address, cursors)
		release()

		if moved, err := f.readBlocks(blocks); err != nil || !moved {
			return cmp.Or(err, ctx.Err())
		}
	}
	return ctx.Err()
}

// fetchBlocks sends one request. After an error it returns nothing: readRest has the retries, and explains an error
// that lasts.
func (c *Cluster) fetchBlocks(ctx context.Context, f *fetcher, address string, cursors []*cursor) []block {
	sent := time.Now()
	response, err := c.roundTrip(ctx, f, address, cursors)
	if err != nil {
		return nil
	}

	blocks := blocksOf(response, cursors)
	for _, b := range blocks {
		u := b.cursor
		c.sizes.learn(u.topic, b.extent)
		u.noteResponse(b.extent, togetherBytes-len(response))
		if u.Shared != nil {
			u.Shared.share.add(address, sent, &b)
		}
	}
	return blocks
}

// roundTrip fetches over a connection of its own, because sarama would decode the response.
func (c *Cluster) roundTrip(ctx context.Context, f *fetcher, address string, cursors []*cursor) ([]byte, error) {
	for link := c.takeLink(address); ; link = nil {
		var err error
		kept := link != nil // the broker may have closed it since
		if !kept {
			if link, err = c.dialForFetch(ctx, address); err != nil {
				return nil, err
			}
		}
		stop := context.AfterFunc(ctx, link.Cut)
		response, err := f.fetch(link.Conn(), cursors)
		if stop() && err == nil {
			c.keepLink(address, link)
			return response, nil
		}
		link.Close()
		if !kept || ctx.Err() != nil {
			return nil, errors.Join(err, ctx.Err())
		}
	}
}

var errOldFetch = errors.New("the broker offers only an older Fetch")

// dialForFetch connects to a broker, unless that lacks fetchVersion. It would hang up on such a request.
func (c *Cluster) dialForFetch(ctx context.Context, address string) (*conn.Link, error) {
	if _, old := c.oldFetch.Load(address); old {
		return nil, errOldFetch
	}

	link, err := conn.DialWithin(ctx, c.life, &c.o, address, patience)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, link.Cut)
	defer stop()

	newest, err := link.Newest(fetchCall)
	if err == nil && newest < fetchVersion {
		c.oldFetch.Store(address, true)
		err = errOldFetch
	}
	if err != nil {
		link.Close()
		return nil, err
	}
	return link, nil
}

// takeLink returns an idle connection to a broker, or nil.
func (c *Cluster) takeLink(address string) *conn.Link {
	c.mu.Lock()
	link := c.links[address]
	delete(c.links, address)
	c.mu.Unlock()
	if link != nil && !link.LogInAt().IsZero() && time.Now().After(link.LogInAt()) && link.LogIn() != nil {
		link.Close()
		return nil
	}
	return link
}

func (c *Cluster) keepLink(address string, link *conn.Link) {
	c.mu.Lock()
	other := c.links[address]
	c.links[address] = link
	c.mu.Unlock()
	if other != nil {
		other.Close()
	}
}

func (c *Cluster) closeLinks() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, link := range c.links {
		link.Close()
	}
	clear(c.links)
}

// readRest reads each partition by itself.
func (c *Cluster) readRest(ctx context.Context, cursors []cursor, visit Visit) (hidden []error, err error) {
	hidden = make([]error, len(cursors))
	for n, u := range cursors {
		if u.done() {
			continue
		}
		err := c.readRange(ctx, u.topic, u.number, u.Range, visit)
		if errors.Is(err, ErrOpenTransaction) {
			hidden[n] = err
		} else if err != nil {
			return hidden, err
		}
	}
	return hidden, ctx.Err()
}
