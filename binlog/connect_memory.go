package binlog

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"sync"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
)

// serverMemory holds the facts about servers that must survive a restart and that no server can report later.
type serverMemory struct {
	// mu guards serverFacts and offered. Only the goroutine that calls Next changes Errant and Timed, so that goroutine
	// may read those two without the lock.
	mu sync.Mutex
	serverFacts

	offered *replicatedTime // the next Replicated, once a checkpoint contains its transaction

	// Only the goroutine that calls Next uses these, and they are not stored.
	offeredMicros int64     // the time of the last offer
	beforeReset   time.Time // the time of the last commit that was read before a reset
}

// serverFacts is the stored form of serverMemory.
type serverFacts struct {
	// Errant are GTIDs that a replica generated itself and that carried no outbox rows. Other servers may lack them.
	// In memory it also covers the GTIDs that the replica has yet to generate.
	Errant *gtid.Set `json:"errant,omitempty"`
	// Filtered has an entry for each server_uuid that was seen filtering a watched table. The value is nil until the
	// server is seen without the filter; then it holds the unread transactions that it had replicated by that time.
	Filtered map[string]*gtid.Set `json:"filtered,omitempty"`
	// Rules are the filters that caused each entry of Filtered.
	Rules map[string][]servercheck.Rules `json:"rules,omitempty"`
	// Forgotten are errant GTIDs that were read and then removed from the position. Purging them leaves no gap.
	Forgotten *gtid.Set `json:"forgotten,omitempty"`
	// Rowless is the rowlessTail as it is stored.
	Rowless *gtid.Set `json:"rowless,omitempty"`
	// Deleted are the purged transactions of deleted MariaDB domains, while the server's oldest file lists them.
	Deleted *gtid.Set `json:"deleted,omitempty"`
	// Node is the only Galera node on which the position is valid.
	Node *galeraNode `json:"node,omitempty"`
	// Timed reveals reused GTIDs until the position moves.
	Timed *positionTime `json:"timed,omitempty"`
	// Replicated bounds the commit times of unread transactions where the checkpoint has no last one.
	Replicated *replicatedTime `json:"replicated,omitempty"`
}

// encode returns nil if there are no facts.
func (f *serverFacts) encode() (json.RawMessage, error) {
	if f.Errant == nil && f.Forgotten == nil && len(f.Filtered) == 0 && f.Deleted == nil && f.Node == nil &&
		f.Timed == nil && f.Replicated == nil && f.Rowless == nil {
		return nil, nil
	}
	return json.Marshal(f)
}

// load restores the facts, apart from filters that drop nothing under the present configuration.
func (m *serverMemory) load(stored json.RawMessage, o servercheck.Options) error {
	if len(stored) == 0 {
		return nil
	}
	if err := json.Unmarshal(stored, &m.serverFacts); err != nil {
		return fmt.Errorf("the checkpoint's servers field is invalid: %w", err)
	}
	for server, seen := range m.Rules {
		if len(o.Tables) > 0 && !slices.ContainsFunc(seen, func(rules servercheck.Rules) bool { return rules.Drop(o) }) {
			delete(m.Filtered, server)
			delete(m.Rules, server)
		}
	}
	return nil
}

// Servers returns the Options.Servers for a Reader that starts at position p. It may be nil.
// Any goroutine may call it, also after Close.
func (r *Reader) Servers(p *gtid.Set) (json.RawMessage, error) {
	m := &r.servers
	facts := serverFacts{Filtered: map[string]*gtid.Set{}, Rules: map[string][]servercheck.Rules{}}
	facts.Rowless = r.rowless.partToStore(p)
	if errant := m.errantIn(p); !errant.IsEmpty() {
		facts.Errant = errant
	}

	// Each fact is stored only while it matters at p.
	m.mu.Lock()
	defer m.mu.Unlock()
	for server, suspect := range m.Filtered {
		if suspect == nil || !p.ContainsSet(suspect) {
			facts.Filtered[server] = suspect
			if rules := m.Rules[server]; rules != nil {
				facts.Rules[server] = rules
			}
		}
	}
	if m.Forgotten != nil && !p.ContainsSet(m.Forgotten) {
		facts.Forgotten = gtid.Minus(m.Forgotten, p)
	}
	if m.Node.binds(p) {
		facts.Node = m.Node
	}
	if m.Timed.isFor(p) {
		facts.Timed = m.Timed
	}
	facts.Deleted, facts.Replicated = m.Deleted, m.replicatedTimeAtLocked(p)
	return facts.encode()
}

// errantIn returns the errant transactions of a set.
func (m *serverMemory) errantIn(set *gtid.Set) *gtid.Set {
	m.mu.Lock()
	defer m.mu.Unlock()
	return gtid.Intersect(set, m.Errant)
}

// forgottenIn returns the forgotten transactions of a set.
func (m *serverMemory) forgottenIn(set *gtid.Set) *gtid.Set {
	m.mu.Lock()
	defer m.mu.Unlock()
	return gtid.Intersect(set, m.Forgotten)
}

// updateForgotten updates Forgotten for a dump of s. read is the position before the change.
func (m *serverMemory) updateForgotten(s *Server, read *gtid.Set, change positionChange) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Forgotten == nil {
		m.Forgotten = new(gtid.Set)
	}
	m.Forgotten.Subtract(read)
	if change.errant != nil {
		m.Forgotten.AddSet(change.errant)
	}
	m.Forgotten.Subtract(gtid.Minus(generatedBy(s.UUID), s.Executed)) // a rebuilt server assigns these again
}

// markOwnAsErrant counts all GTIDs of a replica as errant, including future ones, apart from those in mayHaveRows.
func (m *serverMemory) markOwnAsErrant(replica gtid.UUID, mayHaveRows *gtid.Set) {
	m.addErrant(gtid.Minus(generatedBy(replica), mayHaveRows))
}

// addErrant takes ownership of the set.
func (m *serverMemory) addErrant(errant *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Errant != nil {
		errant.AddSet(m.Errant)
	}
	m.Errant = errant
}

// unmarkErrant is called for a transaction with outbox rows. If g counted as errant, the application evidently writes
// to the server that generated it, so none of that server's GTIDs count as errant any more.
func (m *serverMemory) unmarkErrant(g gtid.GTID) {
	if !m.Errant.Contains(g) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Errant.Subtract(generatedBy(g.UUID))
}

// noteFilter notes that a server drops replicated rows of a watched table.
func (m *serverMemory) noteFilter(server gtid.UUID, rules servercheck.Rules) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Filtered == nil {
		m.Filtered = map[string]*gtid.Set{}
	}
	if m.Rules == nil {
		m.Rules = map[string][]servercheck.Rules{}
	}
	id := server.String()
	m.Filtered[id] = nil
	if !slices.ContainsFunc(m.Rules[id], func(seen servercheck.Rules) bool { return reflect.DeepEqual(seen, rules) }) {
		m.Rules[id] = append(m.Rules[id], rules)
	}
}

// filteredEarlier returns the unread transactions from which an earlier filter on s may have removed rows. s must have
// no filter now. The first call after the filter's removal records those transactions in Filtered.
func (m *serverMemory) filteredEarlier(s *Server, read *gtid.Set) *gtid.Set {
	m.mu.Lock()
	defer m.mu.Unlock()
	suspect, found := m.Filtered[s.UUID.String()]
	if !found {
		return new(gtid.Set)
	}
	if suspect == nil {
		suspect = gtid.Minus(gtid.Minus(s.Executed, read), generatedBy(s.UUID))
		m.Filtered[s.UUID.String()] = suspect
	}
	return gtid.Minus(suspect, read)
}

// generatedBy returns every untagged GTID of a server.
func generatedBy(server gtid.UUID) *gtid.Set {
	return setOf(gtid.Range{UUID: server, First: 1, Last: math.MaxInt64 - 1})
}

// ServersAfterMove returns what still holds of Reader.Servers after an operator has set another position.
// s is the server that the position was checked on, or nil.
func ServersAfterMove(stored json.RawMessage, s *Server, position *gtid.Set) json.RawMessage {
	var facts serverFacts
	if len(stored) > 0 && json.Unmarshal(stored, &facts) != nil {
		return stored
	}
	facts.Node, facts.Timed, facts.Replicated, facts.Rowless = nil, nil, nil, nil
	if s != nil && s.Executed.ContainsSet(position) {
		facts.Timed = s.newPositionTime(position)
	}
	moved, _ := facts.encode() // it has just been decoded
	return moved
}
