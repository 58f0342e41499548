package saga_test

import (
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/saga"
)

var endedSagas = flag.Int("sagas", 2000, "the ended sagas of TestManyEndedSagas")

const (
	backdateSagas    = "UPDATE saga_instances SET created_at = '2020-01-01', updated_at = '2020-01-02'"
	backdateBarriers = "UPDATE saga_barriers SET updated_at = '2020-01-02'"
)

func TestPruneKeepsWhatIsOpenRecentOrAnothers(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	d.start("old")
	d.flush()
	d.reject = map[string]bool{"B": true, "-A": true}
	d.start("stuck")
	d.flush()
	kittest.Exec(t, d.db, "INSERT INTO saga_barriers VALUES ('test', '', 'a reply', 'NONE', FALSE, NULL, '', NOW())")
	kittest.Exec(t, d.db, backdateSagas)
	kittest.Exec(t, d.db, backdateBarriers)
	clear(d.reject)
	d.start("new")
	d.flush()

	_, err := d.Prune(t.Context(), 30)
	kittest.Refused(t, err, "at least 1s")
	kittest.Equal(t, fmt.Sprint(d.other().Prune(t.Context(), time.Hour)), "0 <nil>")
	kittest.Equal(t, fmt.Sprint(d.Prune(t.Context(), time.Hour)), "1 <nil>")
	kittest.Equal(t, fmt.Sprint(saga.PruneBarriers(t.Context(), d.db, time.Hour)), "3 <nil>")
	for table, want := range map[string]string{"instances": "new stuck", "steps": "new stuck", "barriers": " new stuck"} {
		query := "SELECT DISTINCT correlation_id FROM saga_" + table + " WHERE saga = 'test' ORDER BY 1"
		kittest.Equal(t, kittest.Query(t, d.db, query), want)
	}
}

func TestPrunedBarrierOfAnActionWithoutAReply(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	participant := f.separate()
	f.start("1")
	kittest.Must(t, f.deliver(t.Context(), f.intercept()))
	f.intercept() // the reply is lost
	kittest.Exec(t, f.db, backdateSagas)
	kittest.Exec(t, participant, backdateBarriers)
	kittest.Equal(t, fmt.Sprint(saga.PruneBarriers(t.Context(), participant, time.Hour)), "1 <nil>")

	f.start("later")
	f.intercept() // the action never runs
	kittest.Must(t, errors.Join(f.Cancel(t.Context(), "1", ""), f.Cancel(t.Context(), "later", "")))
	f.settle(saga.CompensationFailed, "A")
	kittest.Equal(t, f.get("later").State, saga.Compensated)
}

// addEnded adds old sagas with ids of nine digits, each with one step and its barrier.
func (f *fixture) addEnded(n int) {
	kittest.Exec(f.t, f.db, "CREATE TABLE numbers (n INT PRIMARY KEY) SELECT 0 n")
	for have := 1; have < n; have *= 2 {
		kittest.Exec(f.t, f.db, "INSERT INTO numbers SELECT n + ? FROM numbers WHERE n < ?", have, n-have)
	}
	for table, values := range map[string]string{
		"saga_instances": "'COMPLETED', 0, '{}', '', NULL, '2020-01-01'",
		"saga_steps":     "0, 'p', 'A', '-A', 1, 1, 'COMPLETED', 1, NULL, ''",
		"saga_barriers":  "'A', 'DONE', FALSE, NULL, ''",
	} {
		kittest.Exec(f.t, f.db,
			"INSERT INTO "+table+" SELECT 'test', LPAD(n, 9, '0'), "+values+", '2020-01-01' FROM numbers")
	}
}

func TestManyEndedSagas(t *testing.T) {
	t.Parallel()
	f, ctx := newFixture(t), t.Context()
	f.addEnded(*endedSagas)
	const held = "000000001 held"
	f.start(held)
	kittest.Must(t, f.deliver(ctx, f.intercept()))
	f.intercept()

	var counts map[saga.State]int64
	read := kittest.RowsRead(t, f.db, func() {
		var countErr error
		counts, countErr = f.OpenCounts(ctx)
		_, oldestErr := f.Oldest(ctx)
		_, orphansErr := saga.Orphans(ctx, f.db, time.Minute)
		kittest.Must(t, errors.Join(countErr, oldestErr, orphansErr))
	})
	kittest.Equal(t, fmt.Sprint(counts), "map[COMPENSATING:0 COMPENSATION_FAILED:0 RUNNING:1]")
	if read > 30 {
		t.Errorf("the queries of the metrics read %d rows", read)
	}

	// If pruning asked for a lock on a running saga, it would wait for these.
	holder, err := f.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	kittest.Must(t, err)
	defer holder.Rollback()
	for _, table := range []string{"saga_instances", "saga_steps", "saga_barriers"} {
		_, err := holder.Exec("SELECT 1 FROM "+table+" WHERE saga = 'test' AND correlation_id = ? FOR UPDATE", held)
		kittest.Must(t, err)
	}

	lockWaits := func() (n int) {
		kittest.Must(t, f.db.QueryRow("SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_waits'").Scan(new(string), &n))
		return n
	}
	waits, began, pruned := lockWaits(), time.Now(), make(chan string, 1)
	go func() {
		pruned <- fmt.Sprintln(f.Prune(ctx, time.Hour)) + fmt.Sprintln(saga.PruneBarriers(ctx, f.db, time.Hour))
	}()
	var beside int
	var slowest time.Duration
	for ; len(pruned) == 0; beside++ {
		id, started := fmt.Sprintf("%09d new %d", beside*7919%*endedSagas, beside), time.Now() // among the old ones
		f.start(id)
		kittest.Must(t, f.drain(ctx))
		kittest.Equal(t, f.get(id).State, saga.Completed)
		slowest = max(slowest, time.Since(started))
		time.Sleep(100 * time.Millisecond) // paces the load
	}

	kittest.Equal(t, <-pruned, fmt.Sprintf("%d <nil>\n%[1]d <nil>\n", *endedSagas))
	kittest.Equal(t, kittest.Query(t, f.db, "SELECT COUNT(*) FROM saga_steps"), fmt.Sprint(3*(beside+1)))
	t.Logf("the metrics read %d rows; pruning took %s beside %d sagas, the slowest of %s; the server had %d lock waits",
		read, time.Since(began), beside, slowest, lockWaits()-waits)
}
