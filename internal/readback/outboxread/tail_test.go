package outboxread

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
)

// unused avoids a field that would hide the method Source.
type unused = binlog.TransactionReader

// searchingSource sends a heartbeat each second, and one transaction at a given second.
type searchingSource struct {
	unused

	seconds, found int
	transaction    *gtid.Set
}

func (s *searchingSource) Next(context.Context) (*binlog.Transaction, error) {
	time.Sleep(time.Second)
	if s.seconds++; s.seconds == s.found {
		return &binlog.Transaction{Ranges: slices.Collect(s.transaction.Ranges())}, nil
	}
	return &binlog.Transaction{}, nil
}

func TestHeartbeatsDuringTheSearchDoNotEndARead(t *testing.T) {
	const server = "7f79059c-0129-11f2-857a-02fc00000001:"
	set := func(numbers string) *gtid.Set {
		s := new(gtid.Set)
		if err := s.UnmarshalText([]byte(server + numbers)); err != nil {
			t.Fatal(err)
		}
		return s
	}
	for name, c := range map[string]struct {
		found, seconds int
		end, read      string
	}{
		"a long search":                    {found: 10, seconds: 10, end: "1-2", read: "1-2"},
		"the binlog ends after the search": {found: 10, seconds: 12, end: "1-3", read: "1-2"},
		"the binlog has nothing":           {seconds: 33, end: "1-2", read: "1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			source := &searchingSource{found: c.found, transaction: set("2")}
			tail := &Tail{ctx: t.Context(), source: source, read: set("1"), searchDeadline: time.Now().Add(searchLimit)}
			err := tail.ReadThrough(set(c.end), nil)
			if err != nil || !tail.read.Equal(set(c.read)) || source.seconds != c.seconds {
				t.Errorf("%s: read %v in %d s: %v", name, tail.read, source.seconds, err)
			}
		})
	}
}
