package mysqlconn

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// Result is a result set that is read row by row, as the server sends it. Its connection cannot run another statement
// until the last row has been read. It is not safe for concurrent use.
type Result struct {
	c       *Conn
	ctx     context.Context
	r       *bufio.Reader
	timeout time.Duration
	until   time.Time // the connection's current deadline
	columns int
	row     []byte
	head    [4]byte
	done    bool
}

// keepRow is the size of the largest row buffer that is reused.
const keepRow = 256 << 10

// Select runs a query and returns its result. It waits at most first for the first response. The Result waits at most
// timeout for each row.
func (c *Conn) Select(ctx context.Context, first, timeout time.Duration, statement string) (*Result, error) {
	if err := c.SetDeadline(time.Now().Add(first)); err != nil {
		return nil, err
	}
	for {
		r, err := c.selectOnce(ctx, timeout, statement)
		if !c.triesAgain(err) {
			return r, c.explain(err)
		}
	}
}

func (c *Conn) selectOnce(ctx context.Context, timeout time.Duration, statement string) (*Result, error) {
	// Packet COM_QUERY: u8 3 · with CLIENT_QUERY_ATTRIBUTES: lenenc number of attributes, lenenc 1 · the statement.
	capabilities := "|" + c.CapabilityString() + "|"
	packet := append(make([]byte, 4, 16+len(statement)), mysql.COM_QUERY)
	if strings.Contains(capabilities, "|CLIENT_QUERY_ATTRIBUTES|") {
		packet = append(packet, 0, 1)
	}
	if err := c.Send(append(packet, statement...)); err != nil {
		return nil, c.ended(ctx, err)
	}
	if c.rows == nil {
		c.rows = bufio.NewReaderSize(c.Stream(), 64<<10)
	}
	r := &Result{c: c, ctx: ctx, r: c.rows, timeout: timeout}
	if err := r.begin(strings.Contains(capabilities, "|CLIENT_DEPRECATE_EOF|")); err != nil {
		return nil, c.ended(ctx, err)
	}
	return r, nil
}

// ended returns ctx.Err() if ctx has ended, since that closes the connection and causes err. Otherwise it returns err.
func (c *Conn) ended(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// begin reads what comes before the rows: the number of columns, a description of each and, on old servers, an EOF.
func (r *Result) begin(noEOF bool) error {
	body, err := r.packet()
	if err != nil {
		return err
	}
	if len(body) > 0 && body[0] == mysql.ERR_HEADER {
		r.finish()
		return errorPacket(body)
	}
	if len(body) == 0 {
		return errNoResult
	}
	n, isNull, size := mysql.LengthEncodedInt(body)
	if isNull || size != len(body) || n == 0 || n > 1<<16 {
		return errNoResult
	}
	r.columns = int(n)
	skip := r.columns
	if !noEOF {
		skip++
	}
	for range skip {
		if _, err := r.packet(); err != nil {
			return err
		}
	}
	return nil
}

// finish records that the response has been read to its end.
func (r *Result) finish() {
	r.done = true
	r.c.ready.Store(true)
}

var errNoResult = errors.New("the server's response is not a result set")

// packet reads one packet: length u24, sequence u8, payload. A payload of the maximum length continues in the next.
func (r *Result) packet() ([]byte, error) {
	if cap(r.row) > keepRow {
		r.row = nil
	}
	r.row = r.row[:0]
	for {
		if _, err := io.ReadFull(r.r, r.head[:]); err != nil {
			return nil, err
		}
		n := int(r.head[0]) | int(r.head[1])<<8 | int(r.head[2])<<16
		from := len(r.row)
		if cap(r.row) < from+n {
			grown := make([]byte, from, from+n)
			copy(grown, r.row)
			r.row = grown
		}
		r.row = r.row[:from+n]
		if _, err := io.ReadFull(r.r, r.row[from:]); err != nil {
			return nil, err
		}
		if n < mysql.MaxPayloadLen {
			return r.row, nil
		}
	}
}

// Columns returns the number of columns.
func (r *Result) Columns() int { return r.columns }

// Next reads the next row into cells, one per column, and returns false after the last row. Each cell holds a value's
// text, or nil for NULL, and is valid until the next call. After an error the connection must be closed, unless
// the server Refused the statement.
func (r *Result) Next(cells [][]byte) (bool, error) {
	if r.done {
		return false, nil
	}
	if now := time.Now(); r.until.Sub(now) < r.timeout/2 {
		r.until = now.Add(r.timeout)
		if err := r.c.SetDeadline(r.until); err != nil {
			return false, r.c.ended(r.ctx, err)
		}
	}
	body, err := r.packet()
	if err != nil {
		return false, r.c.ended(r.ctx, r.c.explain(err))
	}
	switch {
	case len(body) > 0 && body[0] == mysql.ERR_HEADER:
		r.finish()
		return false, r.c.explain(errorPacket(body))
	case len(body) > 0 && body[0] == mysql.EOF_HEADER && len(body) < mysql.MaxPayloadLen:
		r.finish() // a row that starts with this byte has a value of at least 2^24 bytes
		return false, nil
	}
	for i := range cells {
		if len(body) == 0 {
			return false, fmt.Errorf("truncated result row: %w", io.ErrUnexpectedEOF)
		}
		value, isNull, n, err := mysql.LengthEncodedString(body)
		if err != nil {
			return false, fmt.Errorf("truncated result row: %w", err)
		}
		cells[i] = value
		if isNull {
			cells[i] = nil
		}
		body = body[n:]
	}
	return true, nil
}

// errorPacket parses an ERR packet: 0xff, code u16, '#' and a five-character SQL state, message.
func errorPacket(body []byte) error {
	e := &mysql.MyError{Code: mysql.ER_UNKNOWN_ERROR}
	if len(body) >= 3 {
		e.Code = binary.LittleEndian.Uint16(body[1:])
		body = body[3:]
	}
	if len(body) >= 6 && body[0] == '#' {
		e.State, body = string(body[1:6]), body[6:]
	}
	e.Message = string(body)
	return e
}
