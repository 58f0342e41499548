package rowbuf

import (
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"unicode"

	"outbox-relay/internal/mysql/sqltoken"
)

// The server normally removes from the binlog what ROLLBACK TO undoes. Once the transaction has written a table
// without transactions or created a temporary one, MariaDB keeps those rows and logs the statement.

// maxSavepoints bounds the savepoints that one transaction remembers. The older half goes first.
const maxSavepoints = 1 << 14

// savepoint is the state of a Log at a SAVEPOINT.
type savepoint struct {
	name    uint64 // see SavepointName
	offset  int64
	entries int
	// nested means that a trigger may have set it. Such a savepoint is logged like any other, but ends with its trigger
	// and does not replace an outer one of its name.
	nested bool
}

var savepointSeed = maphash.MakeSeed()

// SavepointName returns a hash of the name that ends a statement, ignoring case. It returns 0 for a name beyond ASCII,
// which the server's collation may equate with any other.
func SavepointName(statement []byte) uint64 {
	var name sqltoken.Token
	for s := sqltoken.New(statement, sqltoken.ANSIQuotes); s.Peek().Kind != sqltoken.End; {
		name = s.Next()
	}
	if name.Kind == sqltoken.QuotedName {
		name.Text = name.Text[1 : len(name.Text)-1]
	}
	var h maphash.Hash
	h.SetSeed(savepointSeed)
	for _, c := range name.Text {
		if c > unicode.MaxASCII {
			return 0
		}
		_ = h.WriteByte(byte(unicode.ToLower(rune(c)))) // never fails
	}
	return h.Sum64()
}

// SetSavepoint remembers the log's end under a result of SavepointName. nested means that a trigger may have set it.
func (l *Log) SetSavepoint(name uint64, nested bool) {
	if len(l.savepoints) == maxSavepoints {
		l.savepoints = slices.Delete(l.savepoints, 0, maxSavepoints/2)
	}
	l.savepoints = append(l.savepoints, savepoint{name, l.written + int64(l.size()), l.entries, nested})
}

// RollBackTo drops the entries after a savepoint. It reports false if it is not certain which those are.
func (l *Log) RollBackTo(name uint64) (bool, error) {
	for i := len(l.savepoints) - 1; i >= 0 && name != 0 && l.savepoints[i].name != 0; i-- {
		if s := l.savepoints[i]; s.name == name {
			if !isCertain(s, l.savepoints[:i]) {
				return false, nil
			}
			l.savepoints, l.entries = l.savepoints[:i+1], s.entries
			return true, l.truncate(s.offset)
		}
	}
	return l.entries == 0, nil
}

// isCertain reports whether a rollback to the name of s keeps the same entries, whichever savepoint it means.
func isCertain(s savepoint, earlier []savepoint) bool {
	for i := len(earlier) - 1; i >= 0 && s.nested; i-- {
		if outer := earlier[i]; outer.name == s.name || outer.name == 0 {
			if outer.entries != s.entries {
				return false
			}
			s.nested = outer.nested || outer.name == 0
		}
	}
	return true
}

// truncate cuts the log to a size in bytes.
func (l *Log) truncate(size int64) error {
	excess := l.size() - int(max(size-l.written, 0))
	for ; excess >= len(l.buf) && len(l.full) > 0; l.full = slices.Delete(l.full, len(l.full)-1, len(l.full)) {
		excess -= len(l.buf)
		l.release()
		l.buf = l.full[len(l.full)-1]
	}
	l.buf = l.buf[:len(l.buf)-excess]
	if size >= l.written {
		return nil
	}
	l.spool.free(l.written - size)
	l.written = size
	_, err := l.file.Seek(size, io.SeekStart)
	if err == nil {
		err = l.file.Truncate(size)
	}
	if err != nil {
		return fmt.Errorf("shortening a spooled transaction in %s: %w", l.spool.Dir, err)
	}
	return nil
}
