package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Identity is the cluster that a set of connections must belong to. It takes the id of the first broker that reports
// one, and [Dial] then refuses brokers of other clusters: a retired broker's address can be given to any of them.
// The zero value is ready, and safe for concurrent use.
type Identity struct {
	// Topics are the topics that the relay has written.
	Topics TopicIDs

	mu     sync.Mutex
	id     string
	before string // the id before the moves that TakeMove has not returned yet
	held   bool
}

// Ends says how far a publisher has written a topic.
type Ends struct {
	TopicID string  // empty if the brokers report none
	Offsets []int64 // by partition: after the last acknowledged record, or 0 if unknown
}

// OtherClusterError is the cause of an [Error] for a broker of another cluster.
type OtherClusterError struct{ Want, Got string }

// Error names both clusters.
func (e *OtherClusterError) Error() string {
	return fmt.Sprintf("belongs to cluster %q, not to cluster %q that the relay uses", e.Got, e.Want)
}

func (i *Identity) admit(id string) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = cmp.Or(i.id, id)
	if id != "" && id != i.id {
		return &OtherClusterError{Want: i.id, Got: id}
	}
	return nil
}

// ID returns the cluster's id, or "" until a broker has reported one.
func (i *Identity) ID() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// Hold marks the cluster as the one that has the checkpoint. Only its store may then call Move.
func (i *Identity) Hold() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.held = true
}

// Held reports whether Hold was called.
func (i *Identity) Held() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.held
}

// Move accepts another cluster in place of the current one. The caller must drop its connections, and all that it knows
// of the old cluster.
func (i *Identity) Move(id string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.before = cmp.Or(i.before, i.id)
	i.id = id
	i.Topics.ForgetEnds()
}

// KeepEnds stores a topic's ends for the next publisher in this cluster.
func (i *Identity) KeepEnds(topic string, e Ends) {
	t := &i.Topics
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ends == nil {
		t.ends = map[string]Ends{}
	}
	t.ends[topic] = e
}

// TakeEnds returns, once, what KeepEnds has stored for a topic. The result is zero if there is nothing.
func (i *Identity) TakeEnds(topic string) Ends {
	t := &i.Topics
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.ends[topic]
	delete(t.ends, topic)
	return e
}

// TakeMove reports, once, that the cluster has changed since the last call.
func (i *Identity) TakeMove() (from, to string, moved bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	from, i.before = i.before, ""
	return from, i.id, from != "" && from != i.id
}

// Replaced reports whether another cluster has replaced o.Cluster: every bootstrap address leads to the same other
// cluster, and none of the known addresses leads to the old one. It returns nil otherwise. It blocks for the network.
func Replaced(ctx context.Context, o *Options, bootstrap, known []string, read time.Duration) *OtherClusterError {
	var found *OtherClusterError
	for _, addr := range slices.Concat(bootstrap, known) {
		l, err := Dial(ctx, o, addr, read, nil)
		if err == nil {
			l.Close()
			return nil
		}
		if !slices.Contains(bootstrap, addr) {
			continue
		}
		other, ok := errors.AsType[*OtherClusterError](err)
		if !ok || found != nil && found.Got != other.Got {
			return nil
		}
		found = other
	}
	if ctx.Err() != nil {
		return nil
	}
	return found
}
