package layouts

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/sqlname"
)

// maxListed is the largest number of tables stored as an array of storedTable, which records since when each table
// has had its layout. More are stored as a compactColumns, in which tables share their layouts.
const maxListed = 16

type storedTable struct {
	Schema   string          `json:"schema"`
	Table    string          `json:"table"`
	Versions []storedVersion `json:"versions"`
}

// storedVersion has neither list if the layout is unknown.
type storedVersion struct {
	Since   string     `json:"since,omitempty"`
	Columns ddl.Layout `json:"columns,omitempty"`
	// Derived holds a layout that is not exact.
	Derived ddl.Layout `json:"derived,omitempty"`
}

type compactColumns struct {
	Since   string         `json:"since,omitempty"` // the latest transaction that Layouts depend on
	Layouts []storedLayout `json:"layouts,omitempty"`
	Tables  []storedTable  `json:"tables,omitempty"` // those with several versions
}

type storedLayout struct {
	Columns ddl.Layout `json:"columns"`
	Tables  []string   `json:"tables"`
}

// Stored returns what a reader that starts at p needs, or nil. It forgets older versions. The result is read-only.
func (m *Memory) Stored(p *gtid.Set) (json.RawMessage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.changed {
		return m.encoded, nil
	}
	more := m.prune(p)
	encoded, err := m.Encode()
	if err != nil {
		return nil, err
	}
	m.encoded, m.changed = encoded, more
	return encoded, nil
}

// Encode is like Stored, but forgets nothing. It takes no lock, so m must not be shared.
func (m *Memory) Encode() (json.RawMessage, error) {
	if !m.needed {
		return nil, nil
	}
	var out compactColumns
	var latest columnVersion
	index := map[*sharedLayout]int{}
	for _, name := range slices.SortedFunc(maps.Keys(m.tables), CompareTableNames) {
		h := m.tables[name]
		versions, first := h.encode(), h.versions[0]
		switch {
		case len(versions) == 1 && first.layout == nil:
			continue
		case len(versions) > 1 || len(m.tables) <= maxListed:
			out.Tables = append(out.Tables, storedTable{name.Schema, name.Name, versions})
			continue
		}
		if _, found := index[first.layout]; !found {
			index[first.layout] = len(out.Layouts)
			out.Layouts = append(out.Layouts, storedLayout{Columns: first.layout.columns})
		}
		l := &out.Layouts[index[first.layout]]
		l.Tables = append(l.Tables, sqlname.Display(name.Schema)+"."+sqlname.Display(name.Name))
		if cmp.Or(cmp.Compare(first.order, latest.order), cmp.Compare(first.since.Number, latest.since.Number)) > 0 {
			latest, out.Since = first, versions[0].Since
		}
	}
	switch {
	case out.Layouts != nil:
		return json.Marshal(out)
	case out.Tables != nil:
		return json.Marshal(out.Tables)
	}
	return nil, nil
}

// CompareTableNames orders tables by schema, then by name.
func CompareTableNames(a, b catalog.TableName) int {
	return cmp.Or(cmp.Compare(a.Schema, b.Schema), cmp.Compare(a.Name, b.Name))
}

// encode returns the first version, and the later ones that replaying the binlog would not recover.
func (h *columnHistory) encode() []storedVersion {
	var out []storedVersion
	for i, v := range slices.Concat(h.versions, h.upcoming) {
		if i > 0 && !v.lookedUp {
			continue
		}
		var s storedVersion
		if v.since != (gtid.GTID{}) {
			s.Since = v.since.String()
		}
		if l := v.layout.get(); l.IsExact() {
			s.Columns = l
		} else {
			s.Derived = l
		}
		out = append(out, s)
	}
	return out
}

// Load initializes the memory from a result of Stored, at the position that start returns for each table.
func (m *Memory) Load(raw json.RawMessage, start func(catalog.TableName) *gtid.Set) error {
	m.tables, m.layouts = map[catalog.TableName]*columnHistory{}, map[string]*sharedLayout{}
	tables, err := decodeColumns(raw)
	if err != nil {
		return err
	}
	m.needed = len(tables) > 0
	for _, t := range tables {
		name := catalog.TableName{Schema: t.Schema, Name: t.Table}
		h, p := m.edit(name), start(name)
		for _, s := range t.Versions {
			v := columnVersion{layout: cmp.Or(m.share(s.Columns), m.share(s.Derived)), lookedUp: true}
			if s.Since != "" {
				if v.since, err = parseSince(s.Since); err != nil {
					return err
				}
			}
			if v.startedBy(p) {
				h.versions[0], h.upcoming = v, nil
			} else if v.layout != nil {
				h.upcoming = append(h.upcoming, v)
			}
		}
	}
	return nil
}

// EndOfGap returns the last GTID of a gap that can be stored. The bytes before a file's first event have no valid name.
func EndOfGap(gap *gtid.Set) (last gtid.GTID) {
	for r := range gap.Ranges() {
		last = gtid.GTID{UUID: r.UUID, Tag: r.Tag, Number: r.Last}
	}
	if _, offset := last.Offset(); last.UUID.Kind() == gtid.KindFile && offset < wire.FileStart {
		last.Number = last.WithOffset(0).Number - 1
	}
	return last
}

// parseSince also accepts the byte before a file's first event, which earlier releases store as the end of a gap.
func parseSince(text string) (gtid.GTID, error) {
	if file, found := strings.CutSuffix(text, ":3+"); found {
		if head, err := gtid.AtOffset(file, wire.FileStart); err == nil {
			return EndOfGap(wire.BytesBefore(head)), nil
		}
	}
	return gtid.Parse(text)
}

func decodeColumns(raw json.RawMessage) ([]storedTable, error) {
	var in compactColumns
	var err error
	raw = bytes.TrimSpace(raw)
	if bytes.HasPrefix(raw, []byte("{")) {
		err = json.Unmarshal(raw, &in)
	} else if len(raw) > 0 {
		err = json.Unmarshal(raw, &in.Tables)
	}
	if err != nil {
		return nil, err
	}
	for _, l := range in.Layouts {
		versions := []storedVersion{{Since: in.Since, Columns: l.Columns}}
		for _, name := range l.Tables {
			schema, table, err := sqlname.Parse(name)
			if err != nil {
				return nil, fmt.Errorf("table name: %w", err)
			}
			in.Tables = append(in.Tables, storedTable{schema, table, versions})
		}
	}
	return in.Tables, nil
}
