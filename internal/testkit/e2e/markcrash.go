package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/relay/relaytest"
)

var outboxTables = []string{"orders_outbox", "shipments_outbox"}

// PoisonKind is a Row.Kind that makes an invalid topic name.
const PoisonKind = "not a topic"

// AddStatusColumns gives the outbox tables the recommended status and lease columns, and lets the relay write to them.
// Call it before the first row is inserted.
func (s *Site) AddStatusColumns(ctx context.Context) error {
	for _, table := range outboxTables {
		err := s.ExecMany(ctx, fmt.Sprintf(`ALTER TABLE %s
  ADD status ENUM('PENDING','PROCESSING','PUBLISHED','FAILED') NOT NULL DEFAULT 'PENDING',
  ADD attempts INT UNSIGNED NOT NULL DEFAULT 0, ADD last_error TEXT, ADD published_at DATETIME(6),
  ADD locked_by VARCHAR(128), ADD locked_until DATETIME(6),
  ADD updated_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6), ADD KEY (status, id);
GRANT SELECT, UPDATE, DELETE ON %[1]s TO %s`, table, s.Database()))
		if err != nil {
			return err
		}
	}
	return nil
}

// MarkCrashOptions configure MarkCrash.
type MarkCrashOptions struct {
	Site       SiteOptions
	Action     string // of after_publish
	RuleConfig string // see RelayOptions
	Kills      int
	Seed       uint64
	// Cleanup turns on the audit, and a retention that deletes each marked row once it is audited. The audit must then
	// check every row without an alarm, and no published row may stay.
	Cleanup bool
	// FreezeKafka freezes the broker before every other kill, so that the relay dies with records that Kafka has not
	// acknowledged. The broker must be the run's own.
	FreezeKafka bool
}

// MarkCrash kills a relay that marks or deletes rows, under a load with late commits, rollbacks and poison rows. After
// each kill it compares the finished rows with Kafka. It returns once a last relay has left no row unfinished.
func MarkCrash(ctx context.Context, o MarkCrashOptions) (*Outcome, error) {
	o.Site.Label, o.Site.SaveInterval = "mark", 100*time.Millisecond
	o.Site.Config += "\npoison: {policy: skip}"
	m := &markCrash{o: o, finished: isMarked, final: isMarked}
	policy := "action: " + o.Action
	switch {
	case o.Cleanup:
		o.Site.Config += "\naudit: {enabled: true, delay: 1s}"
		policy += ", retention: 1s"
		m.finished, m.final = isMarked+" OR "+isDeleted, isDeleted
	case o.Action == "delete":
		m.finished, m.final = isDeleted, isDeleted
	}
	m.marking = RelayOptions{RuleConfig: ", after_publish: {" + policy + "}" + o.RuleConfig}
	out := new(Outcome)
	return out, m.run(ctx, out, scenario{
		site: o.Site, seed: o.Seed, load: &Load{Rate: 100, MaxRows: 3, Workers: 4},
		start: m.prepare, disturb: m.disturb, drain: m.drain, verify: m.verify,
	})
}

// Conditions for markCrash.ids.
const (
	isMarked  = "o.status = 'PUBLISHED'"
	isDeleted = "o.id IS NULL"
	isPoison  = "a.aggregate_type = '" + PoisonKind + "'"
)

type markCrash struct {
	runner
	o        MarkCrashOptions
	marking  RelayOptions
	finished string // the condition of a row that was marked or deleted, for ids
	final    string // the condition of a row that the relay will not change again

	late     int // transactions that stayed open while later ones committed
	verified int // rows that were marked or deleted by the last kill
	early    int // rows that were marked or deleted at some kill, but not in Kafka
}

// prepare makes a trigger copy each row to <table>_all, which the relay leaves alone.
func (m *markCrash) prepare(ctx context.Context) error {
	for _, table := range outboxTables {
		err := m.site.ExecMany(ctx, fmt.Sprintf(`CREATE TABLE %s_all LIKE %[1]s;
CREATE TRIGGER %[1]s_copy AFTER INSERT ON %[1]s FOR EACH ROW INSERT INTO %[1]s_all VALUES
  (NEW.id, NEW.aggregate_type, NEW.aggregate_id, NEW.event_type, NEW.payload, NEW.idempotency_key, NEW.created_at)`,
			table))
		if err != nil {
			return err
		}
	}
	if err := m.site.AddStatusColumns(ctx); err != nil || !m.o.Cleanup {
		return err
	}
	return m.beginAudit(ctx)
}

// beginAudit stores the audit's beginning before the load starts. It does not cover rows from before its first pass.
func (m *markCrash) beginAudit(ctx context.Context) error {
	r, err := m.site.Start(ctx, m.marking)
	if err != nil {
		return err
	}
	defer r.Kill()
	_, err = r.AwaitStatus(ctx, "the audit has begun", func(st status.Status) bool {
		return st.Audit != nil && !st.Audit.Through.IsZero()
	})
	if err != nil {
		return err
	}
	return r.stopInTime(ctx)
}

func (m *markCrash) disturb(ctx context.Context) error {
	writing, stop := context.WithCancel(ctx)
	late := make(chan error, 1)
	go func() { late <- m.commitLate(ctx, writing) }()
	err := m.kill(ctx)
	stop()
	return errors.Join(err, <-late)
}

// commitLate writes transactions that stay open for a while, each with a poison row, until writing ends.
func (m *markCrash) commitLate(ctx, writing context.Context) error {
	for random := rand.New(rand.NewPCG(m.o.Seed, 3)); writing.Err() == nil; m.late++ {
		err := m.site.ExecMany(ctx, fmt.Sprintf("BEGIN; %s; %s; DO SLEEP(%.3f); COMMIT",
			InsertStatement(Row{"order", "late"}), InsertStatement(Row{PoisonKind, "poison"}), random.Float64()/2))
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *markCrash) kill(ctx context.Context) error {
	random := rand.New(rand.NewPCG(m.o.Seed, 0))
	for n := range m.o.Kills {
		r, err := m.site.Start(ctx, m.marking)
		if err != nil {
			return err
		}
		if n%4 != 1 { // the others may die while they start
			if err := m.awaitProgress(ctx, r); err != nil {
				return err
			}
		}
		if err := live(ctx, r, time.Duration(random.IntN(400))*time.Millisecond); err != nil {
			return err
		}
		if err := m.killRelay(ctx, r, m.o.FreezeKafka && n%2 == 0); err != nil {
			return err
		}
		finished, err := m.ids(ctx, m.finished)
		if err != nil {
			return err
		}
		m.verified = len(finished)
		err = m.site.Consume(ctx, func(message relaytest.Message) error {
			delete(finished, headerOf(message, "id"))
			return nil
		})
		if err != nil {
			return err
		}
		m.early += len(finished)
	}
	return nil
}

// killRelay kills r, at once or after several of its saves without a response from Kafka.
func (m *markCrash) killRelay(ctx context.Context, r *Relay, freezeKafka bool) error {
	if !freezeKafka {
		r.Kill()
		return nil
	}
	broker := m.o.Site.Kafka.Broker(1)
	return hold(ctx, 5*m.o.Site.SaveInterval, broker.Pause, func() error {
		r.Kill()
		return broker.Resume()
	})
}

// awaitProgress waits until the relay has marked or deleted a row.
func (m *markCrash) awaitProgress(ctx context.Context, r *Relay) error {
	for {
		// The requests fail until the relay listens.
		marked, _ := r.Metric(ctx, `outbox_relay_marked_rows_total{source="`+m.site.Name+`",status="published"}`)
		deleted, _ := r.Metric(ctx, `outbox_relay_deleted_rows_total{source="`+m.site.Name+`"}`)
		if marked+deleted > 0 {
			return nil
		}
		if err := live(ctx, r, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// ids returns the committed rows that meet a condition on a, the row as inserted, and o, the row as it is.
func (m *markCrash) ids(ctx context.Context, condition string) (map[string]bool, error) {
	from := func(table string) string {
		return fmt.Sprintf("SELECT a.id FROM %s_all a LEFT JOIN %[1]s o ON o.id = a.id WHERE %s", table, condition)
	}
	rows, err := m.site.DB.QueryContext(ctx, from(outboxTables[0])+" UNION ALL "+from(outboxTables[1]))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	ids := map[string]bool{}
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids[id] = true
	}
	return ids, rows.Err()
}

func (m *markCrash) drain(ctx context.Context) error {
	r, err := m.site.Start(ctx, m.marking)
	if err != nil {
		return err
	}
	defer r.Kill()
	unfinished := fmt.Sprintf("IF(%s, o.status IN ('PENDING', 'PROCESSING'), (%s) IS NOT TRUE)", isPoison, m.final)
	for {
		left, err := m.ids(ctx, unfinished)
		if err != nil {
			return err
		}
		if len(left) == 0 {
			return m.verifyAudit(ctx, r)
		}
		if err := errors.Join(m.auditAlarm(), live(ctx, r, 200*time.Millisecond)); err != nil {
			return fmt.Errorf("%d rows are left to mark or delete: %w", len(left), err)
		}
	}
}

// auditAlarm returns the first alarm or doubt of the audit, of any relay of the run.
func (m *markCrash) auditAlarm() error {
	if lines := m.site.auditAlarms(); len(lines) > 0 {
		return fmt.Errorf("the audit raised an alarm: %s", lines[0])
	}
	return nil
}

// verifyAudit waits until the audit has passed the last row, and demands that it has verified them all.
func (m *markCrash) verifyAudit(ctx context.Context, r *Relay) error {
	if !m.o.Cleanup {
		return nil
	}
	published, err := m.ids(ctx, "NOT "+isPoison)
	if err != nil {
		return err
	}
	now := time.Now()
	st, err := r.AwaitStatus(ctx, "the audit has passed the last row", func(st status.Status) bool {
		return st.Audit != nil && st.Audit.Through.After(now)
	})
	if err != nil {
		return err
	}
	m.out.figure("audit", "%s; %d checks of %d rows", st.Audit.Summary, st.Audit.Checked, len(published))
	if !st.Audit.Verified || st.Audit.Checked < int64(len(published)) || len(st.PossibleLosses) > 0 {
		m.out.failf("the audit has not verified %d rows: %+v, %+v", len(published), st.Audit, st.PossibleLosses)
	}
	return m.auditAlarm()
}

func (m *markCrash) verify(ctx context.Context) error {
	poison, err := m.ids(ctx, isPoison)
	if err != nil {
		return err
	}
	notFailed, err := m.ids(ctx, isPoison+" AND NOT o.status <=> 'FAILED'")
	if err != nil {
		return err
	}
	if m.early+len(notFailed) > 0 {
		m.out.failf("%d rows were finished before Kafka had them; %d poison rows are not FAILED",
			m.early, len(notFailed))
	}
	m.out.figure("kills of the relay (SIGKILL)", "%d", m.o.Kills)
	m.out.figure("late commits", "%d", m.late)
	m.out.figure("marked or deleted before Kafka had them", "%d of %d", m.early, m.verified)
	m.out.figure("poison rows not FAILED", "%d of %d", len(notFailed), len(poison))
	rules := relaytest.Options{Restarts: m.replays(m.o.Kills)}
	// Polling repeats the latest rows of each key, which need not be those of each partition.
	rules.LateRequests = strings.Contains(m.o.Site.SourceConfig, "mode: poll")
	return m.compare(ctx, comparison{rules: rules, rows: m.readCopies})
}

// readCopies reads the rows as they were inserted, without the poison rows.
func (m *markCrash) readCopies(ctx context.Context, v *relaytest.Validator) error {
	for _, table := range outboxTables {
		q := relaytest.OutboxQuery{
			Table: table + "_all", TopicPrefix: m.site.Name + ".", Where: "aggregate_type <> '" + PoisonKind + "'",
		}
		if _, err := relaytest.ReadOutbox(ctx, m.site.DB, q, v); err != nil {
			return err
		}
	}
	return nil
}
