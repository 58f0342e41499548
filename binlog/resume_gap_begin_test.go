package binlog_test

import (
	"fmt"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestAPurgeOnMariaDBHasAStartTime(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	createApp(t, m)
	wantBegin := func(t *testing.T, f *follower, on *sandbox.MySQL, earliest, unread time.Time) {
		purgeAll(t, on)
		halt := f.start(on).awaitHalt(binlog.ReasonPurged, "")
		wantLossOf(t, []loss.Loss{*halt.Unread}, loss.Purged, earliest, unread)
	}
	t.Run("after a first start", func(t *testing.T) {
		f, started := newFollower(t, m), serverClock(t, m)
		var err error
		f.options.Start, err = binlog.FirstPosition(t.Context(), binlog.StartOptions{
			Addresses: []string{m.Addr()}, Login: f.options.Login, Start: "latest", Servers: &f.options.Servers,
		})
		sandbox.Require(t, err)
		wantBegin(t, f, m, started, insertTimed(t, m, "unread"))
	})
	t.Run("after an idle run", func(t *testing.T) {
		f, started := newFollower(t, m), serverClock(t, m)
		f.start(m).awaitReading(m)
		f.park()
		wantBegin(t, f, m, started, insertTimed(t, m, "unread"))
	})
	t.Run("after a promotion", func(t *testing.T) {
		f := newFollower(t, m)
		read := insertTimed(t, m, "a")
		f.start(m).awaitKeys("a")
		f.park()
		onServer(t, m, "SET server_id = 77", "INSERT INTO app.o(aggregate_id) VALUES ('unread')")
		wantBegin(t, f, m, read, read)
	})
	t.Run("on a replica that lags", func(t *testing.T) {
		primary, replica := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()), sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
		sandbox.Require(t, replica.Follow(t.Context(), primary))
		createApp(t, primary)
		written := serverClock(t, primary).Add(-2 * time.Hour)
		write := func(key string) {
			onServer(t, primary, fmt.Sprint("SET timestamp = ", written.Unix()),
				"INSERT INTO app.o(aggregate_id) VALUES ('"+key+"')")
			sandbox.Require(t, replica.CatchUp(t.Context(), primary))
		}
		sandbox.Require(t, replica.CatchUp(t.Context(), primary))
		f := newFollower(t, replica)
		write("a")
		f.start(replica).awaitKeys("a")
		f.await("a remembered time", func(binlog.Status) bool {
			servers, _ := f.reader.Servers(f.options.Start)
			return servers != nil
		})
		f.park()
		write("unread")
		wantBegin(t, f, replica, written, written)
	})
}
