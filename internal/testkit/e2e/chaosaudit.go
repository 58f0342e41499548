package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// ChaosAudit is what the audit said in a fault-injection run.
type ChaosAudit struct {
	// Rows were committed. Of those in the extra table, Late ones had their transactions open for a minute, and
	// Compacted ones have no record any more.
	Rows, Late, Ignored, DeadLetters, Compacted int64
	Reloads, Purges                             int
	Status                                      status.Audit // after the last row
	Alarms                                      []string
	// Untried is set if a long run had no reload, or none of one kind of those rows.
	Untried bool
	// Canary is how long the audit then took to name a row that was hidden from the binlog.
	Canary time.Duration
}

// Err is nil if the audit verified every row and raised no alarm.
func (a *ChaosAudit) Err() error {
	switch {
	case len(a.Alarms) > 0:
		return fmt.Errorf("the audit raised %d false alarms or doubts: %s", len(a.Alarms), a.Alarms[0])
	case !a.Status.Verified || a.Status.Checked < a.Rows:
		return fmt.Errorf("the audit has not verified %d rows: %+v", a.Rows, a.Status)
	case a.Untried:
		return errors.New("the run has not tried all that could mislead the audit; see its counts")
	}
	return nil
}

func (a *ChaosAudit) rows() [][2]string {
	return [][2]string{
		{"audit", fmt.Sprintf("%s; %d checks of %d rows", a.Status.Summary, a.Status.Checked, a.Rows)},
		{"  false alarms", fmt.Sprint(len(a.Alarms))},
		{"  late, ignored, dead, compacted", fmt.Sprintf("%d, %d, %d, %d", a.Late, a.Ignored, a.DeadLetters, a.Compacted)},
		{"  rule reloads, purges", fmt.Sprintf("%d, %d", a.Reloads, a.Purges)},
		{"  hidden row named after", fmt.Sprintf("%.1f s", a.Canary.Seconds())},
	}
}

// chaosAuditor adds a table whose rows could mislead the audit, and judges the audit. The methods that a run calls
// accept nil.
type chaosAuditor struct {
	run             *chaosRun
	compacted, dead string // topics
	stop            chan struct{}
	writers         sync.WaitGroup
	earlier         []*checkpoint.Checkpoint // that firstNeeded has seen
	result          ChaosAudit
	cleanup         *chaosCleanup
}

const chaosAuditDelay = 5 * time.Second

// thoroughRun is long enough for every kind of row and a reload.
const thoroughRun = 20 * time.Minute

const extraRow = "INSERT INTO extra_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) " +
	"VALUES ('%s', %s, '%s', JSON_OBJECT('n', RAND()), UUID())"

var (
	revisionHeader = regexp.MustCompile(`value: r\d+`)
	auditAlarm     = regexp.MustCompile(`.*(reason=audit|reason=kafka_truncated|the audit could not check).*`)
)

// auditAlarms returns the audit's alarms and doubts, and any truncation, in the logs of all the site's relays.
func (s *Site) auditAlarms() (lines []string) {
	for _, r := range s.all() {
		lines = append(lines, auditAlarm.FindAllString(r.Log(), -1)...)
	}
	return lines
}

// newChaosAuditor creates its topics, and completes the options of the run's site.
func newChaosAuditor(ctx context.Context, r *chaosRun, o *SiteOptions) (*chaosAuditor, error) {
	prefix := "audit-" + nameSuffix() + "."
	a := &chaosAuditor{run: r, compacted: prefix + "compacted", dead: prefix + "dead", stop: make(chan struct{})}
	o.Config = fmt.Sprintf("audit: {enabled: true, delay: %v}", chaosAuditDelay)
	o.Rules = fmt.Sprintf("  - {table: <database>.extra_outbox, topic: %s, headers: [{name: revision, value: r0}], "+
		"when: {aggregate_type: [state]}, otherwise: ignore, poison: {policy: dead_letter, topic: %s}%s}\n",
		a.compacted, a.dead, delayedDelete)
	eager := map[string]string{"cleanup.policy": "compact", "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"}
	k := r.o.Kafka
	err := errors.Join(k.CreateTopic(ctx, a.compacted, 2, 0, eager), k.CreateTopic(ctx, a.dead, 1, 0, nil))
	if err == nil {
		a.cleanup, err = newChaosCleanup(ctx, r, o, prefix)
	}
	return a, err
}

func (a *chaosAuditor) createTable(ctx context.Context) error {
	if a == nil {
		return nil
	}
	err := a.run.site.ExecMany(ctx, "CREATE TABLE extra_outbox "+
		strings.Replace(outboxColumns, "aggregate_id VARCHAR(64) NOT NULL", "aggregate_id VARCHAR(64)", 1)+"1")
	if err != nil {
		return err
	}
	return a.cleanup.createTables(ctx)
}

// await returns the audit's status once ok accepts it.
func (a *chaosAuditor) await(ctx context.Context, ok func(status.Status) bool) (st status.Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	err = sandbox.Poll(ctx, func() (bool, error) {
		var failed error
		st, failed = a.run.crew.at(a.run.crew.active(ctx), false).Status(ctx)
		return failed == nil && st.Audit != nil && ok(st), nil
	})
	if err != nil {
		err = fmt.Errorf("waiting for the audit: %w; it says %+v", err, st.Audit)
	}
	return st, err
}

// start waits until the audit has begun, and then writes until finish is called or ctx ends.
func (a *chaosAuditor) start(ctx context.Context) error {
	if a == nil {
		return nil
	}
	if _, err := a.await(ctx, func(st status.Status) bool { return !st.Audit.Through.IsZero() }); err != nil {
		return err
	}
	wait := func(d time.Duration) bool {
		select {
		case <-time.After(d):
			return true
		case <-a.stop:
		case <-ctx.Done():
		}
		return false
	}
	key := func() string { return fmt.Sprintf("'k%d'", rand.N(20)) }
	db := a.run.site.DB
	a.writers.Go(func() { // a fault may fail any statement, and SELECT shows what was committed
		for n := 0; wait(50 * time.Millisecond); n++ {
			kind, key := "state", key()
			if n%10 == 0 {
				kind = "ignored"
			} else if n%25 == 1 {
				key = "NULL"
			}
			_, _ = db.ExecContext(ctx, fmt.Sprintf(extraRow, kind, key, "Steady"))
			_, _ = db.ExecContext(ctx, fmt.Sprintf(emptiedRow, "Steady"))
		}
	})
	for i := range 4 {
		a.writers.Go(func() {
			for first := time.Duration(i) * 15 * time.Second; wait(first); first = time.Second {
				if tx, err := db.BeginTx(ctx, nil); err == nil {
					_, _ = tx.ExecContext(ctx, fmt.Sprintf(extraRow, "state", key(), "Late"))
					if wait(time.Minute) {
						_ = tx.Commit()
					}
					_ = tx.Rollback()
				}
			}
		})
	}
	return nil
}

// rulesReloaded is a fault that changes a header of the extra table's rule.
func rulesReloaded(ctx context.Context, r *chaosRun, random *rand.Rand) error {
	active := r.crew.at(r.crew.active(ctx), false)
	config, err := active.Config()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	revision := fmt.Sprintf("value: r%d", random.Uint32())
	if applied, _ := active.Reload(ctx, revisionHeader.ReplaceAllString(config, revision)); !applied {
		return errRefused
	}
	r.audit.result.Reloads++
	return nil
}

// firstNeeded returns a binlog file before which the relay needs none, or "". The audit trails the checkpoint, so with
// it this is the file of an earlier checkpoint that it has passed.
func (a *chaosAuditor) firstNeeded(c *checkpoint.Checkpoint) (file string) {
	if a == nil {
		return c.BinlogFile
	}
	var audit struct {
		Position *gtid.Set `json:"position"`
	}
	if json.Unmarshal(c.Audit, &audit) != nil || audit.Position == nil {
		return ""
	}
	for a.earlier = append(a.earlier, c); len(a.earlier) > 0 && audit.Position.ContainsSet(a.earlier[0].GTIDSet); {
		file, a.earlier = a.earlier[0].BinlogFile, a.earlier[1:]
	}
	if file != "" {
		a.result.Purges++
	}
	return file
}

// reloads returns how often the relay may have repeated records because its rules were reloaded.
func (a *chaosAuditor) reloads() int {
	if a == nil {
		return 0
	}
	return a.result.Reloads
}

// finish stops writing and waits until all rows are audited. The run's load must have stopped, and its faults ended.
func (a *chaosAuditor) finish(ctx context.Context) error {
	if a == nil {
		return nil
	}
	close(a.stop)
	a.writers.Wait()
	if err := a.cleanup.promote(ctx); err != nil {
		return err
	}
	s, res, ended := a.run.site, &a.result, time.Now()
	st, err := a.await(ctx, func(st status.Status) bool { return st.Audit.Through.After(ended) })
	if err != nil {
		return err
	}
	res.Status = *st.Audit
	if err := a.cleanup.finish(ctx); err != nil {
		return err
	}
	res.Alarms = s.auditAlarms()
	if err := a.count(ctx); err != nil {
		return err
	}
	if a.run.o.Duration >= thoroughRun && len(a.run.o.Only) == 0 &&
		min(res.Late, res.Ignored, res.DeadLetters, res.Compacted, int64(res.Reloads)) <= 0 {
		res.Untried = true
	}
	hidden := time.Now()
	if err := s.ExecMany(ctx, "SET sql_log_bin = 0; "+fmt.Sprintf(extraRow, "state", "'canary'", "Hidden")); err != nil {
		return err
	}
	_, err = a.await(ctx, func(now status.Status) bool { return now.Audit.Missing > st.Audit.Missing })
	res.Canary = time.Since(hidden)
	return err
}

func (a *chaosAuditor) count(ctx context.Context) error {
	res := &a.result
	err := a.run.site.DB.QueryRowContext(ctx, `SELECT
  COUNT(*) + (SELECT COUNT(*) FROM `+everyRow("orders_outbox")+`)
    + (SELECT COUNT(*) FROM `+everyRow("shipments_outbox")+`),
  SUM(event_type = 'Late'), SUM(aggregate_type = 'ignored'), SUM(aggregate_id IS NULL),
  SUM(aggregate_type = 'state' AND aggregate_id IS NOT NULL) FROM `+everyRow("extra_outbox")).
		Scan(&res.Rows, &res.Late, &res.Ignored, &res.DeadLetters, &res.Compacted)
	if err != nil {
		return err
	}
	ids := map[string]bool{}
	o := relaytest.ConsumeOptions{Brokers: a.run.o.Kafka.Addrs(), Topics: []string{a.compacted}, ReadCommitted: true}
	err = relaytest.Consume(ctx, o, func(m relaytest.Message) error {
		ids[headerOf(m, "id")] = true
		return nil
	})
	res.Compacted -= int64(len(ids))
	return err
}
