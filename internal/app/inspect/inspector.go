package inspect

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// positionTimeout bounds the search for a time in the binlog, which would otherwise wait for a server for ever.
const positionTimeout = 10 * time.Minute

// Inspector is one source and its Kafka cluster, opened for verify, trace and replay.
type Inspector struct {
	cfg          *config.Config
	readerConfig *config.Config // with a replica identity that no relay has
	rows         *outboxread.Reader
	cluster      *kafkaread.Cluster
	progress     *outboxread.Progress
}

// Open finds the tables and connects to Kafka, until Close. It takes no lease and opens no store.
func Open(ctx context.Context, cfg *config.Config, progress *outboxread.Progress) (*Inspector, error) {
	own := ReaderConfig(cfg)
	rows, err := OutboxReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	own.Source.Addresses = []string{rows.Login.Address}
	rows.Meter, rows.Progress = &progress.Table, progress
	cluster, err := kafkaread.Connect(context.WithoutCancel(ctx), cfg.Kafka.Brokers, setup.KafkaConn(cfg))
	if err != nil {
		return nil, err
	}
	return &Inspector{cfg: cfg, readerConfig: own, rows: rows, cluster: cluster, progress: progress}, nil
}

// ReaderConfig returns the configuration with which the binlog is read beside a relay.
func ReaderConfig(cfg *config.Config) *config.Config {
	own := setup.ForDryRun(cfg)
	own.Kafka.Linger = 0
	own.Source.OnGap = config.PolicyHalt
	own.Source.OnDivergence = config.PolicyHalt
	own.Limits.SpoolDir = setup.WritableSpoolDir(cfg)
	return own
}

// Close disconnects from Kafka.
func (in *Inspector) Close() error { return in.cluster.Close() }

// Name returns the relay's name.
func (in *Inspector) Name() string { return in.cfg.Name }

// Config returns the configuration that h was opened with.
func (in *Inspector) Config() *config.Config { return in.cfg }

// Progress returns what h has read so far.
func (in *Inspector) Progress() *outboxread.Progress { return in.progress }

// Cluster returns the connection to Kafka, which is valid until Close.
func (in *Inspector) Cluster() *kafkaread.Cluster { return in.cluster }

// Rows returns the reader of the rules' tables. WithBinlog adds the binlog to it.
func (in *Inspector) Rows() *outboxread.Reader { return in.rows }

// ReaderConfig returns a copy of the configuration with which h reads the binlog.
func (in *Inspector) ReaderConfig() config.Config { return *in.readerConfig }

// Covers reports whether a selection includes a table of the rules.
func (in *Inspector) Covers(s outboxread.Selection) bool {
	return slices.ContainsFunc(in.rows.Tables, func(t outboxread.Table) bool { return s.Covers(t.Name) })
}

// Verifier returns the verifier. sources are all those of the configuration.
func (in *Inspector) Verifier(sources []*config.Config) *verify.Verifier {
	cfg, own := in.cfg, *in.readerConfig
	own.Source.OnStatementWrite = config.PolicyIgnore // such rows are never published, and the table shows them
	visible, _ := in.cluster.Topics()                 // fails only after Close
	v := &verify.Verifier{
		Relay: cfg.Name, Rows: WithBinlog(in.rows, own), Cluster: in.cluster, Kafka: setup.KafkaOptions(cfg),
		Progress:   in.progress,
		Checkpoint: func(ctx context.Context) (*checkpoint.Checkpoint, error) { return setup.ReadCheckpoint(ctx, cfg) },
		DeadLetterTopics: setup.PoisonTopics(cfg, func(p config.Poison) bool {
			return p.Policy == config.PolicyDeadLetter || slices.Contains(visible, p.Topic)
		}),
		DeadLetterProgress: func(ctx context.Context, topic string) (*deadletter.Progress, error) {
			return setup.DeadLetterProgress(ctx, cfg, topic)
		},
		Marking:       setup.CommandMarking(cfg),
		Rules:         setup.StoredRules(cfg),
		Compile:       func(rules rulehistory.Rules) *verify.RuleSet { return in.compileEarlier(rules, visible) },
		SkipsPoison:   func(rule int) bool { return setup.PoisonOfRule(cfg, rule).Policy == config.PolicySkip },
		HaltsOnPoison: func(rule int) bool { return setup.PoisonOfRule(cfg, rule).Policy == config.PolicyHalt },
		IDHeaders:     IDHeaders(cfg), SharedIDs: len(sources) > 1 || len(in.rows.Tables) > 1,
		TempDir: setup.SpoolDir(in.readerConfig),
	}
	polling := setup.InMode(cfg, config.ModePoll)
	foldCase := in.rows.FoldCase || cfg.Source.IgnoreTableCase
	for _, t := range in.rows.Tables {
		if len(setup.RulesCovering(cfg, router.TableName(t.Name), foldCase)) > 0 { // the audit reads retired tables too
			v.PolledTables = append(v.PolledTables, outboxTable(polling, t.Name, foldCase))
		}
	}
	if v.Rows.Binlog != nil && own.Source.BinlogDir != "" {
		for _, dir := range []string{own.Source.BinlogDir, ""} {
			v.Rows.Binlog.ResumeAfterGaps = append(v.Rows.Binlog.ResumeAfterGaps, earliestWith(own, dir))
		}
	}
	if len(sources) > 1 {
		others := slices.DeleteFunc(slices.Clone(sources), func(c *config.Config) bool { return c.Name == cfg.Name })
		v.OtherSources = func(ctx context.Context) *gtid.Set { return executedOn(ctx, others) }
	}
	return v
}

// earliestWith returns a search for the oldest position after the holes of dir, which takes the place of
// source.binlog_dir.
func earliestWith(cfg config.Config, dir string) func(context.Context) (*gtid.Set, error) {
	cfg.Source.BinlogDir = dir
	return func(ctx context.Context) (*gtid.Set, error) {
		ctx, cancel := context.WithTimeout(ctx, positionTimeout)
		defer cancel()
		return setup.PositionAt(ctx, &cfg, config.StartEarliest, slog.New(slog.DiscardHandler))
	}
}

// executedOn returns the transactions of some sources, or nil if one of them does not respond.
func executedOn(ctx context.Context, sources []*config.Config) *gtid.Set {
	ctx, cancel := context.WithTimeout(ctx, setup.ReadTimeout)
	defer cancel()
	all := new(gtid.Set)
	for _, cfg := range sources {
		err := setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
			s, err := c.Server(c.Login().Address)
			if err == nil && s.Executed != nil && s.Executed.Kind() != gtid.KindFile {
				all.AddSet(s.Executed)
			}
			return err
		})
		if err != nil {
			return nil
		}
	}
	return all
}

// idTemplate matches a template that contains the id column.
var idTemplate = regexp.MustCompile(`(?i)\{id[|}]`)

// IDHeaders returns the names of the headers that may carry a row's id.
func IDHeaders(cfg *config.Config) []string {
	names := []string{"id", "ce_id"}
	for _, t := range cfg.Tables {
		// A second copy of the id is left out, because the records of an existing publisher have only the first.
		hasID := slices.ContainsFunc(t.Headers, func(h config.Header) bool { return h.Name == "id" })
		for _, header := range t.Headers {
			if isCopy := hasID && header.Name == router.RowIDHeader; !isCopy && idTemplate.MatchString(header.Value) {
				names = append(names, header.Name)
			}
		}
	}
	return names
}
