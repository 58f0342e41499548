package e2e_test

import (
	"context"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The short portion of the crash campaign, with a fixed seed and transactions of several rows.
//
//tier:core
func TestCrashCampaign(t *testing.T) {
	t.Parallel()
	res, err := e2e.Crash(testContext(t), e2e.CrashOptions{
		MySQL: sandbox.SharedMySQL(t), Kafka: sandbox.SharedKafka(t), Kills: 15, Seed: 42,
		Load: e2e.Load{Rate: 300, MaxRows: 8},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("\n%v", res)
	if err := res.Err(); err != nil {
		t.Error(err)
	}
	if res.Report.Duplicates == 0 {
		t.Error("no kill caused a duplicate: nothing was killed in the middle of its work")
	}
}

// Marks, retention and the audit, with the checkpoint in MySQL.
func TestKillsUnderLoadWithTheAuditAndCleanup(t *testing.T) {
	t.Parallel()
	res, err := e2e.MarkCrash(testContext(t), e2e.MarkCrashOptions{
		Site: e2e.SiteOptions{
			MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), Kafka: sandbox.RunKafka(t, sandbox.KafkaOptions{}),
			MySQLStore: true,
		},
		Action: "mark", Cleanup: true, FreezeKafka: true, Kills: 10, Seed: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("\n%v", res)
	if err := res.Err(); err != nil {
		t.Error(err)
	}
}

// The short portion of the fault campaign, with a fixed seed and freezes just longer than the relay's patience.
//
//tier:slow
func TestFaultCampaign(t *testing.T) {
	t.Parallel()
	o := e2e.FaultsOptions{
		MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), Kafka: sandbox.RunKafka(t, sandbox.KafkaOptions{}),
		Rounds: 1, Seed: 42, Load: e2e.Load{Rate: 100}, Freeze: 4 * time.Second, Progress: func(s string) { t.Log(s) },
	}
	// The run starts and restarts many servers, which takes a busy machine longer than testContext allows.
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	res, err := e2e.Faults(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("\n%v", res)
	if err := res.Err(); err != nil {
		t.Error(err)
	}
}

// The short portion of the snapshot campaign, with a fixed seed, in each way of delivery and with disturbances of MySQL.
//
//tier:slow
func TestSnapshotCampaign(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]e2e.SnapshotOptions{"at least once": {Servers: true}, "exactly once": {ExactlyOnce: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if o.MySQL = sandbox.SharedMySQL(t); o.Servers {
				o.MySQL = sandbox.RunMySQL(t, sandbox.MySQLOptions{})
			}
			o.Kafka, o.Rows, o.Kills, o.Seed, o.Load = sandbox.SharedKafka(t), 60_000, 5, 42, e2e.Load{Rate: 100}
			res, err := e2e.Snapshot(testContext(t), o)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("\n%v", res)
			if err := res.Err(); err != nil {
				t.Error(err)
			}
			if res.Selected < int64(o.Rows) {
				t.Errorf("the snapshot has %d rows of %d", res.Selected, o.Rows)
			}
		})
	}
}
