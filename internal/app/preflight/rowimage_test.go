package preflight

import (
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/servercheck"
)

func TestMinimalImagesFailOnlyANewRelayThatTheyCanHalt(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		image, omittable string
		stored           *checkpoint.Checkpoint
		want             State
	}{
		{"FULL", "", nil, OK},
		{"MINIMAL", "", nil, Warning},
		{"MINIMAL", "headers", nil, Failed},
		{"MINIMAL", "headers", new(checkpoint.Checkpoint), Warning},
	} {
		q := &source{
			plan: &plan{stored: c.stored}, server: &binlog.Server{RowImage: c.image},
			report: new(servercheck.Report), omittable: c.omittable,
		}
		q.rowImage()
		if q.items[0].State != c.want || !usable(q.items) {
			t.Errorf("%+v: got %+v", c, q.items[0])
		}
	}
}
