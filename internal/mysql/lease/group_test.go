package lease

import (
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/mysql/mysqlconn"
)

func TestAFailoverDoesNotLookLikeAServerThatIsDown(t *testing.T) {
	m := new(Group).Add("orders-a")
	began := time.Now()
	for _, step := range []struct {
		second    int
		announced bool
		want      Reach
	}{
		{0, false, Unreachable},
		{2, false, Unreachable},
		{3, true, HeldElsewhere},
		{15, false, HeldElsewhere},
		{18, false, Down},
		{19, true, HeldElsewhere},
	} {
		m.record(State{Err: syscall.ECONNREFUSED})
		m.recordAnnouncement(step.announced, began.Add(time.Duration(step.second)*time.Second))
		if got := m.Reach(); got != step.want {
			t.Fatalf("at second %d: got %d, want %d", step.second, got, step.want)
		}
	}
}

func TestARefusedLoginCountsUntilOneSucceeds(t *testing.T) {
	m := new(Group).Add("orders-a")
	failed := func(err error) State { return State{Err: &mysqlconn.ConnectError{Err: err}} }
	for i, step := range []struct {
		state State
		want  Reach
	}{
		{failed(&net.DNSError{IsNotFound: true}), Unreachable},
		{failed(&mysql.MyError{Code: mysql.ER_ACCESS_DENIED_ERROR}), Denied},
		{failed(syscall.ECONNREFUSED), Denied},
		{State{Other: true}, Reached},
	} {
		m.record(step.state)
		if got := m.Reach(); got != step.want {
			t.Fatalf("at step %d: got %d, want %d", i, got, step.want)
		}
	}
}
