package inspect

import (
	"context"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// AuditRows returns a reader of the tables that opens the binlog as own says. Its connection ends with ctx.
func AuditRows(ctx context.Context, cfg *config.Config, own config.Config) (*outboxread.Reader, error) {
	rows, err := connectedReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	own.Source.Addresses = []string{rows.Login.Address}
	rows = WithBinlog(rows, own)
	rules, fold := setup.MarkRules(cfg), rows.FoldCase || cfg.Source.IgnoreTableCase
	rows.Tables = slices.DeleteFunc(rows.Tables, func(t outboxread.Table) bool {
		return rules.LeavesOut(rows.RoutedName(t.Name), fold)
	})
	return rows, nil
}

// AuditVerifier returns a verifier on the audit's own connections. rows is a result of AuditRows.
func AuditVerifier(cfg, own *config.Config, rows *outboxread.Reader, cluster *kafkaread.Cluster) *verify.Verifier {
	in := Inspector{cfg: cfg, readerConfig: own, rows: rows, cluster: cluster, progress: new(outboxread.Progress)}
	v := in.Verifier(nil)
	v.Rows = in.withoutRetiredRules(rows)
	return v
}
