package scaffold

import (
	"fmt"
	"hash/crc32"
	"regexp"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/stable"
)

const maxName = 48 // as config allows

var notInName = regexp.MustCompile(`\W+`)

// Name returns a relay name for one or more tables, such as shop-outbox. Relays of one name share a leader lease, so a
// checksum stands for whatever the name cannot spell.
func Name(tables []catalog.TableName) string {
	first := tables[0]
	name := notInName.ReplaceAllString(first.Schema, "_") + "-" + notInName.ReplaceAllString(first.Name, "_")
	if len(tables) == 1 && len(name) <= maxName && name == first.Schema+"-"+first.Name {
		return name
	}

	var all []string
	for _, t := range tables {
		all = append(all, t.String())
	}
	suffix := fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte("["+stable.QuoteAll(all...)+"]")))
	return name[:min(len(name), maxName-len(suffix))] + suffix
}
