package sweep

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/readback/verify"
)

// A skip ends the session. The next round may be minutes away, and status must not be clear until then.
func TestListedRowsOutliveARun(t *testing.T) {
	s, name := New(Options{}), binlog.TableName{Schema: "a", Name: "b"}
	unsettled := func(binlog.TableName) time.Time { return time.Time{} }
	s.setSettled(unsettled)
	s.store(name, table{left: verify.Left{Rows: 5}})
	s.setSettled(nil)
	if _, _, known := s.Left(name); known || len(s.Problems()) > 0 {
		t.Errorf("an instance that does not sweep lists %v", s.Problems())
	}
	s.setSettled(unsettled)
	if rows, _, _ := s.Left(name); rows != 5 || len(s.Problems()) != 1 {
		t.Errorf("the next run counts %d rows, and lists %v", rows, s.Problems())
	}
}
