package outboxread

import (
	"errors"
	"fmt"
	"regexp"

	"outbox-relay/internal/mysql/sqltoken"
)

// The flag --where lets a user select rows with SQL, which is inserted into a SELECT as "(text)". A command that only
// reads must not change or lock anything, so this file checks the text first. For example, it rejects "1) FOR UPDATE --
// ", which would close the parenthesis and lock the rows.

const maxWhereBytes = 64 << 10

// activeComment matches the start of a comment that the server may act on: a versioned comment (/*! or MariaDB's /*M!),
// or an optimizer hint (/*+). The tokenizer could skip such a comment, and CheckWhere would then miss the SQL inside.
var activeComment = regexp.MustCompile(`/\*(M?!|\+)`)

// CheckWhere returns an error if text is not one self-contained condition, or if it would take locks or write files. It
// does not detect other writes, such as those of a stored function. Those fail because the condition runs in a
// read-only transaction.
func CheckWhere(text string) error {
	if len(text) > maxWhereBytes {
		return fmt.Errorf("--where has %d bytes; the limit is %d", len(text), maxWhereBytes)
	}
	if activeComment.MatchString(text) {
		return errors.New("--where must not contain a versioned comment or an optimizer hint")
	}

	// The mode 0 tokenizes as under the default sql_mode. Below, Is reports whether a token is any of the given words.
	tokens, depth := sqltoken.New([]byte(text), 0), 0
	if tokens.Peek().Kind == sqltoken.End {
		return errors.New("--where is empty; write TRUE to select all rows")
	}

	for {
		t := tokens.Next()
		unquoted := sqltoken.Token{Kind: sqltoken.Word, Text: []byte(t.Name())} // a function's name may be in backticks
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
