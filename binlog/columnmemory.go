package binlog

import (
	"encoding/json"
	"slices"
	"sync"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/ddl"
)

// columnMemory holds the layouts of tables from the last saved position up to the reader's. It is safe for concurrent
// use: checkpoints are saved while the reader continues.
type columnMemory struct {
	mu      sync.Mutex
	tables  map[TableName]*columnHistory
	layouts map[string]*sharedLayout // by their JSON
	clock   uint64                   // counts versions
	needed  bool                     // the binlog lacks column names, so the memory belongs in the checkpoint
	encoded json.RawMessage          // the last result of stored
	changed bool                     // encoded may be out of date
}

// sharedLayout is a layout that is held once, however many tables have it. nil means unknown.
type sharedLayout struct {
	columns ddl.Layout
	key     string
}

func (s *sharedLayout) get() ddl.Layout {
	if s == nil {
		return nil
	}
	return s.columns
}

type columnHistory struct {
	versions []columnVersion // in binlog order; the last holds at the reader's position
	upcoming []columnVersion // looked up by an earlier run that had read past its checkpoint
}

func (h *columnHistory) last() *columnVersion { return &h.versions[len(h.versions)-1] }

type columnVersion struct {
	since    gtid.GTID // the transaction that started it; zero if that was before the memory began
	layout   *sharedLayout
	order    uint64 // columnMemory.clock when it started
	lookedUp bool   // replaying the binlog would not recover it
}

func (v *columnVersion) startedBy(p *gtid.Set) bool {
	return v.since == (gtid.GTID{}) || p.Contains(v.since)
}

// current returns the layout at the reader's position, or nil.
func (m *columnMemory) current(name TableName) ddl.Layout {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.tables[name]; h != nil {
		return h.last().layout.get()
	}
	return nil
}

// begin records the layout, which may be nil, that a table has from transaction g on.
func (m *columnMemory) begin(name TableName, g gtid.GTID, layout ddl.Layout) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.edit(name)
	m.clock++
	v := columnVersion{since: g, layout: m.share(layout), order: m.clock}
	if h.last().since == g {
		*h.last() = v
	} else {
		h.versions = append(h.versions, v)
	}
}

// recall uses what an earlier run looked up for the current version. Call it once a statement is fully applied.
func (m *columnMemory) recall(name TableName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.edit(name)
	v := h.last()
	if i := slices.IndexFunc(h.upcoming, func(u columnVersion) bool { return u.since == v.since }); i >= 0 {
		v.layout, v.lookedUp = h.upcoming[i].layout, true
		h.upcoming = h.upcoming[i+1:]
	}
}

// refine replaces the layout of the current version with a better one.
func (m *columnMemory) refine(name TableName, layout ddl.Layout, lookedUp bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.edit(name).last()
	v.layout, v.lookedUp = m.share(layout), v.lookedUp || lookedUp
}

// edit returns a table's history for modification.
func (m *columnMemory) edit(name TableName) *columnHistory {
	m.changed = true
	if m.tables[name] == nil {
		m.tables[name] = &columnHistory{versions: make([]columnVersion, 1)}
	}
	return m.tables[name]
}

func (m *columnMemory) share(layout ddl.Layout) *sharedLayout {
	if len(layout) == 0 {
		return nil
	}
	encoded, _ := json.Marshal(layout) // strings, numbers and booleans cannot fail
	key := string(encoded)
	if m.layouts[key] == nil {
		m.layouts[key] = &sharedLayout{layout, key}
	}
	return m.layouts[key]
}

// names returns the tables whose layout is known.
func (m *columnMemory) names() []TableName {
	m.mu.Lock()
	defer m.mu.Unlock()
	var names []TableName
	for name, h := range m.tables {
		if h.last().layout != nil {
			names = append(names, name)
		}
	}
	return names
}

// resembles reports whether a layout is similar to a remembered one.
func (m *columnMemory) resembles(layout ddl.Layout) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.layouts {
		if layout.Resembles(s.columns) {
			return true
		}
	}
	return false
}

func (m *columnMemory) size() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.tables)
}

// forget removes a table with its history.
func (m *columnMemory) forget(name TableName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.tables, name)
	m.changed = true
}

// respell moves each history to the name that key returns.
func (m *columnMemory) respell(key func(TableName) TableName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, h := range m.tables {
		if k := key(name); k != name {
			delete(m.tables, name)
			m.tables[k], m.changed = h, true
		}
	}
}

// rollBack removes the versions that lost transactions started.
func (m *columnMemory) rollBack(lost *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed = true
	for name, h := range m.tables {
		h.upcoming = nil
		if i := slices.IndexFunc(h.versions, func(v columnVersion) bool { return lost.Contains(v.since) }); i == 0 {
			delete(m.tables, name)
		} else if i > 0 {
			h.versions = h.versions[:i]
		}
	}
}

// need makes the memory part of checkpoints from now on.
func (m *columnMemory) need() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.needed {
		m.needed, m.changed = true, true
	}
}

// prune forgets what a reader that starts at p does not need. It reports whether any version starts after p.
func (m *columnMemory) prune(p *gtid.Set) (more bool) {
	clear(m.layouts)
	for name, h := range m.tables {
		first := 0
		for i := range h.versions {
			if h.versions[i].startedBy(p) {
				first = i
			}
		}
		h.versions = slices.Delete(h.versions, 0, first)
		h.upcoming = slices.DeleteFunc(h.upcoming, func(v columnVersion) bool { return v.startedBy(p) })
		if len(h.versions)+len(h.upcoming) > 1 {
			more = true
		} else if h.last().layout == nil {
			delete(m.tables, name)
		}
		for _, v := range slices.Concat(h.versions, h.upcoming) {
			if v.layout != nil {
				m.layouts[v.layout.key] = v.layout
			}
		}
	}
	return more
}
