package catalog

import (
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
)

// quotedDefault matches the DEFAULT of a TEXT, and an expression that is one string, as SHOW COLUMNS prints them.
var quotedDefault = regexp.MustCompile(`^(?:_\w+\\)?'(.*?)\\?'$`)

// hexDefault matches the DEFAULT of a binary column, as MySQL 8 and MariaDB print it.
var hexDefault = regexp.MustCompile(`^(?:0x|x')((?:[[:xdigit:]]{2})*)'?$`)

// plainDefault returns the value of a Default of SHOW COLUMNS.
func plainDefault(c *event.Column, shown string) string {
	if m := hexDefault.FindStringSubmatch(shown); m != nil && c.Collation == event.CollationBinary {
		value, _ := hex.DecodeString(m[1]) // the pattern has checked it
		return string(value)
	}
	if m := quotedDefault.FindStringSubmatch(shown); m != nil {
		return m[1]
	}
	if bits, ok := strings.CutPrefix(shown, "b'"); ok {
		if n, err := strconv.ParseUint(strings.TrimSuffix(bits, "'"), 2, 64); err == nil {
			return strconv.FormatUint(n, 10)
		}
	}
	return shown
}
