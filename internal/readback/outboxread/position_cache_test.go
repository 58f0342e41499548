package outboxread

import (
	"context"
	"errors"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
)

func TestACommandSearchesTheBinlogOnceForATime(t *testing.T) {
	var last PositionCache
	last.AttachTo(new(Reader)) // it polls

	first, second := time.Unix(1, 0), time.Unix(2, 0)
	for i, step := range []struct {
		address  string
		at       time.Time
		err      error
		searches bool
	}{
		{"a", first, ErrPurged, true},
		{"a", first, nil, true},
		{"a", first, nil, false},
		{"b", first, nil, true},
		{"b", second, nil, true},
		{"b", time.Time{}, nil, true},
		{"b", time.Time{}, nil, true},
	} {
		searched := false
		r := &Reader{Binlog: &Binlog{PositionAt: func(context.Context, time.Time) (*gtid.Set, error) {
			searched = true
			return new(gtid.Set), step.err
		}}}
		r.Login.Address = step.address
		last.AttachTo(r)

		if _, err := r.Binlog.PositionAt(t.Context(), step.at); !errors.Is(err, step.err) || searched != step.searches {
			t.Errorf("step %d: searched %t, with the error %v", i, searched, err)
		}
	}
}
