package outboxread

import (
	"errors"
	"fmt"
	"regexp"

	"outbox-relay/internal/mysql/sqltoken"
)

const maxWhereBytes = 64 << 10

// activeComment matches comments that a server may execute, depending on its version.
var activeComment = regexp.MustCompile(`/\*(M?!|\+)`)

// CheckWhere refuses SQL that is not one self-contained condition, or that takes locks or writes files. The read-only
// transaction in which it runs stops the other writes, such as those of stored functions.
func CheckWhere(text string) error {
	if len(text) > maxWhereBytes {
		return fmt.Errorf("--where has %d bytes; the limit is %d", len(text), maxWhereBytes)
	}
	if activeComment.MatchString(text) {
		return errors.New("--where must not contain a versioned comment or an optimizer hint")
	}
	tokens, depth := sqltoken.New([]byte(text), 0), 0
	if tokens.Peek().Kind == sqltoken.End {
		return errors.New("--where is empty; write TRUE to select all rows")
	}
	for {
		t := tokens.Next()
		unquoted := sqltoken.Token{Kind: sqltoken.Word, Text: []byte(t.Name())}
		switch {
		case t.Kind == sqltoken.End && depth == 0:
			return nil
		case t.Kind == sqltoken.End, t.Kind == sqltoken.Unterminated, t.Is(")") && depth == 0:
			return errors.New("--where has an unbalanced parenthesis, quote or comment")
		case t.Is(";", "INTO", "LOCK"), t.Is("FOR") && tokens.Peek().Is("UPDATE", "SHARE"), unquoted.Is("GET_LOCK"):
			return fmt.Errorf("--where takes one condition that only reads; remove %q", t.Text)
		case t.Is("("):
			depth++
		case t.Is(")"):
			depth--
		}
	}
}
