package scaffold

import (
	"regexp"
	"slices"

	"outbox-relay/binlog/event"
)

// A UUID's version is its 13th hexadecimal digit. UUID_TO_BIN(id, 1) moves that to the front.
var (
	plainUUID   = regexp.MustCompile(`^.{12}[1457].{3}[89AB]`)
	swappedUUID = regexp.MustCompile(`^[1457].{15}[89AB]`)
)

func isBinaryUUID(c *event.Column) bool {
	return c.Type == event.ColumnString && c.Meta == 16 && c.Collation == event.CollationBinary
}

// doubtUUIDs names the published UUIDs whose bytes may be swapped.
func (t *table) doubtUUIDs() {
	unused := t.unused()
	for _, c := range t.all(isBinaryUUID) {
		allMatch := func(layout *regexp.Regexp) bool {
			return !slices.ContainsFunc(t.samples[c], func(id string) bool { return !layout.MatchString(id) })
		}
		swapped := operand(c) + "|uuid_swapped"
		switch {
		case slices.Contains(unused, c), !allMatch(swappedUUID):
		case allMatch(plainUUID):
			t.assume(swapped, "If %s is written with UUID_TO_BIN(id, 1) or by Knex, change its filter to uuid_swapped.",
				c.Name)
		default:
			t.doubt(swapped, "the UUIDs in %s look swapped, as by UUID_TO_BIN(id, 1) or Knex; "+
				"if so, change its filter from uuid to uuid_swapped", c.Name)
		}
	}
}
