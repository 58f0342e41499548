package poison

import (
	"strconv"
	"strings"

	"outbox-relay/binlog/gtid"
)

// Name identifies a row in its table, by the primary key.
type Name struct {
	Table string `json:"table"`
	// Key has the names of the primary key's columns, joined into one string by loss.ID. It is empty if the key is the
	// column id.
	Key string `json:"key,omitempty"`
	// ID has the values of those columns, joined in the same way. It is empty if the row has no key.
	ID string `json:"id,omitempty"`
}

// CutPosition splits a position of the form name#n. The name is a GTID, or identifies a row that was read with SELECT.
// The latter contains the row's key, which may itself contain a #.
func CutPosition(position string) (name, row string) {
	name, row, _ = strings.CutLast(position, "#")
	return name, row
}

// ParsePosition splits a position of the form GTID#n. It returns false for a row from a snapshot or from polling,
// whose position has no GTID.
func ParsePosition(position string) (id gtid.GTID, n int, ok bool) {
	name, row := CutPosition(position)
	id, err := gtid.Parse(name)
	n, _ = strconv.Atoi(row)
	return id, n, err == nil
}
