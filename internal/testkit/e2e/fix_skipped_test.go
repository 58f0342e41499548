//tier:long

package e2e_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	skipsPoison = ", poison: {policy: skip}"
	twoColumns  = "tenant VARCHAR(9) DEFAULT 'e/u', n INT AUTO_INCREMENT, PRIMARY KEY (n, tenant)"
	evenRows    = `, snapshot: {where: "v % 2 = 0"}`
)

// newNumberedSite returns a site whose relay has not started. Its rows are dated two hours ago.
func newNumberedSite(t *testing.T, polls bool, key, settings string) fixSite {
	key += ", created_at DATETIME DEFAULT (NOW() - INTERVAL 2 HOUR), KEY (status)"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, polls, key, settings)
	s.options.Args = []string{"--set=source.heartbeat=1s"}
	if strings.Contains(settings, "snapshot") {
		s.options.Args = append(s.options.Args, "--set=source.start=snapshot")
	}
	return fixSite{s, topic}
}

// addNumbered inserts rows with the values 1 to count. key is SQL, and NULL makes them poison rows.
func (s fixSite) addNumbered(count int, key string) {
	var rows []string
	for n := range count {
		rows = append(rows, fmt.Sprintf("(%s, %d)", key, n+1))
	}
	s.exec("INSERT INTO plain_1 (k, v) VALUES " + strings.Join(rows, ", "))
}

func (s fixSite) awaitCount(code problem.Code, rows int) (id string) {
	sandbox.Eventually(s.t, "all rows are listed", func() bool { return s.listed(code).Rows.Count == int64(rows) })
	return s.listed(code).ID
}

func TestFixPublishesEveryCorrectedRowThatWasSkipped(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		key, settings string
		step          int // between the values of the rows that the relay reads
		polls, junk   bool
	}{
		"a filtered snapshot":  {key: serialKey, settings: idHeader + evenRows, step: 2},
		"a key of two columns": {key: twoColumns, step: 1},
		"giving up":            {key: serialKey, settings: idHeader, step: 1, junk: true},
		"all of these":         {key: twoColumns, settings: evenRows, step: 2, junk: true},
		"polled":               {key: twoColumns, settings: marks, step: 1, polls: true, junk: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const skipped = 150
			s := newNumberedSite(t, c.polls, c.key, c.settings+skipsPoison)
			s.addNumbered(skipped*c.step, "NULL")
			s.run()
			args := []string{s.awaitCount(problem.RowsSkipped, skipped), "--yes"}
			if c.polls { // the relay would read a row again if it were corrected before it is marked
				s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'FAILED'", strconv.Itoa(skipped))
			}

			s.exec(fmt.Sprintf("UPDATE plain_1 SET k = 'k' WHERE NOT (%t AND v %% 20 = 10)", c.junk))
			if c.junk {
				args = append(args, "--give-up")
				s.fix(exitOpen, "Plan: discard whatever is missing", args[0], "--give-up", "--dry-run")
			}
			s.fix(0, "is resolved", args...)

			var want []string
			for n := c.step; n <= skipped*c.step; n += c.step {
				if !c.junk || !isJunk(n) {
					want = append(want, strconv.Itoa(n))
				}
			}
			if got := s.values(); !slices.Equal(got, want) {
				t.Errorf("Kafka has %v, want %v", got, want)
			}
			noProblem(t, s.relay)
		})
	}
}

func TestGivingUpAHaltLeavesNoSkippedRowIfTheKeyHasTwoColumns(t *testing.T) {
	t.Parallel()
	s := newNumberedSite(t, false, twoColumns, "")
	s.run()
	s.addNumbered(1, "NULL")
	s.fix(0, "is resolved", s.listed(problem.PoisonRow).ID, "--give-up", "--yes")
	noProblem(t, s.relay)
}

func TestFixPublishesMoreChangedRowsThanTheListHolds(t *testing.T) {
	t.Parallel()
	const rows = 1050
	s := newNumberedSite(t, false, serialKey, idHeader+`, snapshot: {where: "v > 0"}`)
	s.addNumbered(rows, "'k'")
	s.run()
	sandbox.Eventually(t, "the snapshot is published", func() bool { return len(s.values()) == rows })

	s.exec("UPDATE plain_1 SET v = CONCAT(v, '.5')")
	s.fix(0, "is resolved", s.awaitCount(problem.RowsFilled, rows), "--yes")
	if got := len(s.values()); got != 2*rows {
		t.Errorf("Kafka has %d records, want %d", got, 2*rows)
	}
}

func TestNoDeleteIsPrintedForMarkedRowsThatAreUnpublished(t *testing.T) {
	t.Parallel()
	deadLetters := ", poison: {policy: dead_letter, topic: " + sandbox.SharedKafka(t).NewTopic(t, 1, nil) + "}"
	for name, c := range map[string]struct {
		settings string
		polls    bool
		code     problem.Code
	}{
		"waiting in a snapshot": {settings: evenRows, code: problem.PoisonRow},
		"skipped by a snapshot": {settings: evenRows + skipsPoison, code: problem.RowsSkipped},
		"a dead letter":         {settings: evenRows + deadLetters, code: problem.DeadLetters},
		"waiting to be polled":  {polls: true, code: problem.PoisonRow},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newNumberedSite(t, c.polls, serialKey, c.settings+", after_publish: {action: delete}")
			s.exec("DROP TABLE plain_2; ALTER TABLE plain_1 DROP status, CHANGE published_at processed_at DATETIME; " +
				"INSERT INTO plain_1 (k, v, processed_at) VALUES (NULL, 2, NOW())")
			s.relay = start(t, s.Site, s.options)
			s.listed(c.code)
			if c.code != problem.PoisonRow {
				sandbox.Eventually(t, "the snapshot has ended", func() bool { return !checkpointOf(t, s.relay).Snapshot.Reading() })
			}

			out, err := s.relay.Command(t.Context(), "check")
			said := out.Stdout + s.relay.Log()
			if err != nil || !strings.Contains(out.Stdout, "plain_1") || strings.Contains(said, "DELETE FROM") {
				t.Errorf("check and the log say (error: %v):\n%s", err, said)
			}
		})
	}
}
