package layouts

import (
	"encoding/json"
	"slices"
	"sync"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
)

// Memory holds the layouts of tables from the last saved position up to the reader's. It is safe for concurrent
// use: checkpoints are saved while the reader continues.
type Memory struct {
	mu      sync.Mutex
	tables  map[catalog.TableName]*columnHistory
	layouts map[string]*sharedLayout // by their JSON
	clock   uint64                   // counts versions
	needed  bool                     // the binlog lacks column names, so the memory belongs in the checkpoint
	encoded json.RawMessage          // the last result of Stored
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
	order    uint64 // Memory.clock when it started
	lookedUp bool   // replaying the binlog would not recover it
}

func (v *columnVersion) startedBy(p *gtid.Set) bool {
	return v.since == (gtid.GTID{}) || p.Contains(v.since)
}

// Current returns the layout at the reader's position, or nil.
func (m *Memory) Current(name catalog.TableName) ddl.Layout {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.tables[name]; h != nil {
		return h.last().layout.get()
	}
	return nil
}

// Begin records the layout, which may be nil, that a table has from transaction g on.
func (m *Memory) Begin(name catalog.TableName, g gtid.GTID, layout ddl.Layout) {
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

// Recall uses what an earlier run looked up for the current version. Call it once a statement is fully applied.
func (m *Memory) Recall(name catalog.TableName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.edit(name)
	v := h.last()
	if i := slices.IndexFunc(h.upcoming, func(u columnVersion) bool { return u.since == v.since }); i >= 0 {
		v.layout, v.lookedUp = h.upcoming[i].layout, true
		h.upcoming = h.upcoming[i+1:]
	}
}

// Refine replaces the layout of the current version with a better one.
func (m *Memory) Refine(name catalog.TableName, layout ddl.Layout, lookedUp bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.edit(name).last()
	v.layout, v.lookedUp = m.share(layout), v.lookedUp || lookedUp
}

// edit returns a table's history for modification.
func (m *Memory) edit(name catalog.TableName) *columnHistory {
	m.changed = true
	if m.tables[name] == nil {
		m.tables[name] = &columnHistory{versions: make([]columnVersion, 1)}
	}
	return m.tables[name]
}

func (m *Memory) share(layout ddl.Layout) *sharedLayout {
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

// Names returns the tables whose layout is known.
func (m *Memory) Names() []catalog.TableName {
	m.mu.Lock()
	defer m.mu.Unlock()
	var names []catalog.TableName
	for name, h := range m.tables {
		if h.last().layout != nil {
			names = append(names, name)
		}
	}
	return names
}

// Resembles reports whether a layout is similar to a remembered one.
func (m *Memory) Resembles(layout ddl.Layout) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.layouts {
		if layout.Resembles(s.columns) {
			return true
		}
	}
	return false
}

// Size returns the number of remembered tables.
func (m *Memory) Size() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.tables)
}

// Forget removes a table with its history.
func (m *Memory) Forget(name catalog.TableName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.tables, name)
	m.changed = true
}

// Respell moves each history to the name that key returns.
func (m *Memory) Respell(key func(catalog.TableName) catalog.TableName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, h := range m.tables {
		if k := key(name); k != name {
			delete(m.tables, name)
			m.tables[k], m.changed = h, true
		}
	}
}

// RollBack removes the versions that lost transactions started.
func (m *Memory) RollBack(lost *gtid.Set) {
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

// Need makes the memory part of checkpoints from now on.
func (m *Memory) Need() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.needed {
		m.needed, m.changed = true, true
	}
}

// prune forgets what a reader that starts at p does not need. It reports whether any version starts after p.
func (m *Memory) prune(p *gtid.Set) (more bool) {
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

// DropOffsets removes the file offsets at which versions started.
func (m *Memory) DropOffsets() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, h := range m.tables {
		for i := range h.versions {
			if v := &h.versions[i]; v.since.UUID.Kind() == gtid.KindFile {
				v.since, m.changed = gtid.GTID{}, true
			}
		}
	}
}
