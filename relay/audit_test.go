package relay_test

import (
	"context"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/scripted"
)

// idleAuditor makes no passes.
type idleAuditor struct{ auditing.Auditor }

func (idleAuditor) Describe(chan<- *prometheus.Desc) {}
func (idleAuditor) Collect(chan<- prometheus.Metric) {}
func (idleAuditor) Run(ctx context.Context)          { <-ctx.Done() }
func (idleAuditor) State() json.RawMessage           { return nil }
func (idleAuditor) DismissUnknown(string) bool       { return false }
func (idleAuditor) LossDismissed(loss.Loss)          {}
func (idleAuditor) Skipped(string)                   {}
func (idleAuditor) Status() status.Audit             { return status.Audit{} }

func TestTheAuditWaitsUntilTheSourceHasAcceptedThePosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		var hooks auditing.Hooks
		g.options.Target.Audit = scripted.Audit(func(_ json.RawMessage, h auditing.Hooks) auditing.Auditor {
			hooks = h
			return idleAuditor{}
		})
		g.start()
		after(2 * interval)
		for name, status := range map[string]*binlog.Status{
			"connecting":   {},
			"reconnecting": {Address: "db", FailingSince: time.Now()},
			"reading":      {Address: "db", Connected: true},
		} {
			g.source.status.Store(status)
			if done := hooks.Done(set(t, uuid+":1-10"), time.Now()); done != status.Connected {
				t.Errorf("%s: done is %t", name, done)
			}
		}
		g.mustStop()
	})
}
