package wire

import (
	"errors"
	"fmt"
	"strings"
)

// ErrCorrupt marks bytes that violate the protocol or their checksum. They may have been damaged in transit, so the
// Reader reconnects before it halts.
var ErrCorrupt = errors.New("corrupt binlog stream")

// ServerError is an ERR packet in the stream.
type ServerError struct {
	Code uint16
	Text string
}

func (e *ServerError) Error() string { return fmt.Sprintf("server error %d: %s", e.Code, e.Text) }

// Says reports whether the server's message contains text.
func (e *ServerError) Says(text string) bool { return strings.Contains(e.Text, text) }
