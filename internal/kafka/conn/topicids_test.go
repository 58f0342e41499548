package conn

import "testing"

func TestTopicIDsApplyOnlyToTheirCluster(t *testing.T) {
	t.Parallel()
	var before, after TopicIDs
	before.Wrote("east", "orders", "first")
	after.Load(before.State())
	for _, c := range []struct {
		cluster, topic, id string
		want               bool
	}{
		{"east", "orders", "second", true},
		{"east", "orders", "first", false},
		{"east", "orders", "", false},
		{"east", "unwritten", "second", false},
		{"west", "orders", "second", false},
	} {
		if got := after.Replaced(c.cluster, c.topic, c.id); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
	if after.Forget("orders"); after.State() != "" {
		t.Errorf("the state is still %q", after.State())
	}
}
