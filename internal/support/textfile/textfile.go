// Package textfile reads small files of settings as editors and shells save them.
package textfile

import (
	"bytes"
	"errors"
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

// ReadText is Read followed by Decode. Its errors include the path.
func ReadText(path string) ([]byte, error) {
	text, err := Read(path)
	if err != nil {
		return nil, err
	}
	if text, err = Decode(text); err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return text, nil
}

// ErrNotText is the error for a file with zero bytes. Its text lacks a subject, such as the file's name.
var ErrNotText = errors.New("is UTF-16 without a byte order mark, or is not text; save it as UTF-8")

// Decode drops a byte order mark, and converts UTF-16 that has one to UTF-8. Other bytes are unchanged. The error is
// ErrNotText.
func Decode(text []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	if err != nil || bytes.Contains(text, []byte{0}) {
		return nil, ErrNotText
	}
	return text, nil
}
