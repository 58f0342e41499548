package snapshot

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/value"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowscan"
)

// PositionPrefix begins the position of a row that was selected.
const PositionPrefix = "snapshot:"

// chunk is the rows of one statement.
type chunk struct {
	result *rowscan.Rows   // nil in one without rows
	end    json.RawMessage // the last key that was examined; may be nil
	last   bool            // of its table
	over   bool            // all rows were read
	err    error           // that ended it before
}

// Step is a run of rows of one table. It belongs to its Reader and is valid until the next call of Next.
type Step struct {
	r        *Reader
	base     *checkpoint.Snapshot // before it
	progress *checkpoint.Snapshot // behind it; nil before NextRow gave false
	rows     int                  // guarded by the Reader's mu
	bytes    int
	key      json.RawMessage
	position []byte
}

func (s *Step) begin(r *Reader) {
	r.mu.Lock()
	s.rows = 0
	r.mu.Unlock()
	s.r, s.base, s.progress, s.bytes = r, r.at, nil, 0
}

// end makes it a step without rows.
func (s *Step) end(progress *checkpoint.Snapshot) {
	s.progress = progress
	s.r.set(progress)
}

// NextRow gives the next row, or false behind the last one. The row's number is 0. A row beyond the row limit is one
// too, as in the binlog. Its error is a *binlog.SourceError: a value that is not understood. A connection that ends,
// ends the step behind the row before.
func (s *Step) NextRow(row *binlog.Row) (bool, error) {
	c := s.r.chunk
	if s.progress != nil {
		return false, nil
	}
	if !c.over && s.rows < stepRows && s.bytes < stepBytes {
		ok, err := c.result.Next(row)
		switch {
		case ok:
			s.add(c.result)
			return true, nil
		case errors.Is(err, value.ErrMalformed) || errors.As(err, new(*value.UnsupportedError)):
			return false, &binlog.SourceError{
				Reason: binlog.ReasonSnapshot, Err: err,
				Detail: fmt.Sprintf("cannot read a row of %s", s.r.plan.Name()),
				Steps:  problem.Hint("report this as a bug, with the output of SHOW CREATE TABLE"),
			}
		case err != nil:
			c.err = err
		default:
			c.over = true
		}
	}
	s.finish()
	return false, nil
}

// add counts the current row of rows into the step.
func (s *Step) add(rows *rowscan.Rows) {
	s.key = rows.AppendKey(s.key[:0])
	s.position = rows.AppendPosition(append(s.position[:0], PositionPrefix...))
	s.bytes += rows.Bytes()
	s.r.mu.Lock()
	s.rows++
	s.r.mu.Unlock()
}

// finish computes the progress after the step.
func (s *Step) finish() {
	r, c := s.r, s.r.chunk
	at := s.base
	if s.rows > 0 {
		at = at.At(s.key, int64(s.rows))
	}
	if c.over {
		if c.end != nil {
			at = at.At(c.end, 0)
		}
		if c.last {
			r.endScan()
			r.log.Info("snapshot of a table ends", "table", at.Tables[0].Table, "rows", at.Tables[0].Rows)
			at = at.Finished(0)
		}
		r.chunk = nil
	}
	s.say(s.rows)
	s.progress = at
	r.set(at)
}

// say takes the rate and logs the progress, now and then.
func (s *Step) say(rows int) {
	r := s.r
	r.mu.Lock()
	r.since += int64(rows)
	took := time.Since(r.rated)
	due := took >= sayInterval
	if due {
		r.status.Rate = float64(r.since) / took.Seconds()
		r.rated, r.since = time.Now(), 0
	}
	r.mu.Unlock()
	if !due {
		return
	}
	st := r.Status()
	r.log.Info("snapshot under way", "table", st.Table, "rows", st.Rows, "rows_per_second", int64(st.Rate),
		"rows_remaining_estimated", st.Remaining, "tables_left", st.Tables)
}

// Progress is what the snapshot comes to once the rows of the step are done. Call it after NextRow gave false.
func (s *Step) Progress() *checkpoint.Snapshot { return s.progress }

// Base is the progress before the step. It is immutable and any goroutine's.
func (s *Step) Base() *checkpoint.Snapshot { return s.base }

// Key is that of the row given last, as checkpoint.Snapshot.At takes it; valid until the next row.
func (s *Step) Key() []byte { return s.key }

// Position names the row given last: `snapshot:schema.table:key`, equal whenever the row is read. Valid until the next
// row.
func (s *Step) Position() []byte { return s.position }
