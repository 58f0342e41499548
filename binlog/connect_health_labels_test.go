package binlog

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
)

// Users' alerts select by these labels, so a check cannot be renamed freely.
func TestTheLabelsOfSourceWarningsStay(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		servercheck.LogBin:                       "log_bin",
		servercheck.GTIDMode:                     "gtid_mode",
		servercheck.Format:                       "binlog_format",
		servercheck.ReplicaUpdates:               "log_replica_updates",
		servercheck.BinlogFilter:                 "binlog_filter",
		servercheck.ReplicationFilter:            "replication_filter",
		servercheck.View:                         "view",
		servercheck.TableMissing:                 "table_missing",
		servercheck.TableHidden:                  "table_hidden",
		new(servercheck.Retention).Risk("").Name: "binlog_retention",
		"REPLICATION CLIENT":                     "replication_client",
	} {
		registry := prometheus.NewRegistry()
		r, err := newReader(Options{Start: new(gtid.Set), Registerer: registry})
		if err != nil {
			t.Fatal(err)
		}
		finding := servercheck.Finding{Name: name, Severity: servercheck.Warning}
		r.health.publish(new(Server), new(servercheck.Report), finding)
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, family := range families {
			for _, m := range family.GetMetric() {
				if family.GetName() == "outbox_relay_source_warnings" && m.GetGauge().GetValue() == 1 {
					got += m.GetLabel()[0].GetName() + "=" + m.GetLabel()[0].GetValue()
				}
			}
		}
		if got != "check="+want {
			t.Errorf("the check %q has the label %q, want check=%s", name, got, want)
		}
	}
}
