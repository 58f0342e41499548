// Package textfile reads small files of settings as editors and shells save them.
package textfile

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Limit is the size of the largest file that Read accepts.
const Limit = 4 << 20

// Read returns the bytes of a file or pipe. It stops with an error after Limit bytes.
func Read(path string) ([]byte, error) { return ReadUpTo(path, Limit) }

// ReadUpTo is Read with another limit, a whole number of MiB.
func ReadUpTo(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	tooLarge := fmt.Errorf("%s is larger than the limit of %d MiB", path, limit>>20)
	if info, err := f.Stat(); err == nil && info.Size() > limit {
		return nil, tooLarge
	}
	text, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(text)) > limit {
		return nil, tooLarge
	}
	return text, err
}

// Decode converts UTF-16 to UTF-8 and drops a byte order mark. Without a mark, UTF-16 must begin with an ASCII
// character. Other bytes are unchanged.
func Decode(text []byte) []byte {
	order := unicode.LittleEndian
	switch {
	case len(text) < 2:
		return text
	case text[0] == 0xff && text[1] == 0xfe, text[1] == 0:
	case text[0] == 0xfe && text[1] == 0xff, text[0] == 0:
		order = unicode.BigEndian
	default:
		return bytes.TrimPrefix(text, []byte("\ufeff"))
	}
	decoded, _, err := transform.Bytes(unicode.UTF16(order, unicode.UseBOM).NewDecoder(), text)
	if err != nil {
		return text
	}
	return decoded
}
