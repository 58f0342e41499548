package router

import (
	"errors"
	"unicode/utf8"
)

// deadLetterPrefix starts the names of the headers that are added to a dead letter and removed by a redrive.
const deadLetterPrefix = "dead-letter-"

var (
	errHeaderEmpty    = errors.New("empty header name")
	errHeaderText     = errors.New("header name is not valid UTF-8")
	errHeaderReserved = errors.New("header name is reserved: the relay itself writes " + PositionHeader +
		" and " + deadLetterPrefix + "*")
)

// checkHeaderName checks the name of a header from a rule or a spread column. It does not allocate.
func checkHeaderName(name []byte) error {
	switch {
	case len(name) == 0:
		return errHeaderEmpty
	case !utf8.Valid(name):
		return errHeaderText
	case string(name) == PositionHeader:
		return errHeaderReserved
	case len(name) >= len(deadLetterPrefix) && string(name[:len(deadLetterPrefix)]) == deadLetterPrefix:
		return errHeaderReserved
	}
	return nil
}
