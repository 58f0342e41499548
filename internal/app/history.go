package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/internal/repair/replay"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// positionTimeout bounds the search for a time in the binlog, which would otherwise wait for a server for ever.
const positionTimeout = 10 * time.Minute

// History is one source and its Kafka cluster, opened for verify, trace and replay.
type History struct {
	cfg      *config.Config
	own      *config.Config // with a replica identity that no relay has
	rows     *outboxread.Reader
	cluster  *kafkaread.Cluster
	progress *outboxread.Progress
}

// OpenHistory finds the tables and connects to Kafka, until Close. It takes no lease and opens no store.
func OpenHistory(ctx context.Context, cfg *config.Config, progress *outboxread.Progress) (*History, error) {
	own := historyIdentity(cfg)
	rows, err := outboxReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	own.Source.Addresses = []string{rows.Login.Address}
	rows.Meter = &progress.Table
	cluster, err := kafkaread.Connect(context.WithoutCancel(ctx), cfg.Kafka.Brokers, kafkaConn(cfg))
	if err != nil {
		return nil, err
	}
	return &History{cfg: cfg, own: own, rows: rows, cluster: cluster, progress: progress}, nil
}

// historyIdentity returns the configuration with which the binlog is read beside a relay.
func historyIdentity(cfg *config.Config) *config.Config {
	own := forDryRun(cfg)
	own.Kafka.Linger = 0
	own.Source.OnGap = config.PolicyHalt
	own.Source.OnDivergence = config.PolicyHalt
	own.Limits.SpoolDir = writableSpoolDir(cfg)
	return own
}

// writableSpoolDir returns the spool directory of a command, which may run as another user than the relay.
func writableSpoolDir(cfg *config.Config) string {
	if cfg.Limits.SpoolDir == "" && unix.Access(spoolDir(cfg), unix.W_OK) != nil {
		return os.TempDir()
	}
	return spoolDir(cfg)
}

// Close disconnects from Kafka.
func (h *History) Close() error { return h.cluster.Close() }

// Name returns the relay's name.
func (h *History) Name() string { return h.cfg.Name }

// Covers reports whether a selection includes a table of the rules.
func (h *History) Covers(s outboxread.Selection) bool {
	return slices.ContainsFunc(h.rows.Tables, func(t outboxread.Table) bool { return s.Covers(t.Name) })
}

// Replayer returns the replayer. topic is the operator's destination, or empty.
func (h *History) Replayer(topic string) (*replay.Replayer, error) {
	if what, taken := routes(h.cfg).Reserved[topic]; taken {
		return nil, fmt.Errorf("topic %s holds the relay's %s; choose another --topic", topic, what)
	}
	return &replay.Replayer{
		Rows: h.withBinlog(*h.own), Cluster: h.cluster, Kafka: KafkaOptions(h.cfg), Progress: h.progress,
		Polls: func(ctx context.Context) bool {
			c, err := ReadCheckpoint(ctx, h.cfg)
			return err == nil && c.Polling
		},
	}, nil
}

// Verifier returns the verifier. sources are all those of the configuration.
func (h *History) Verifier(sources []*config.Config) *verify.Verifier {
	cfg, own := h.cfg, *h.own
	own.Source.OnStatementWrite = config.PolicyIgnore // such rows are never published, and the table shows them
	visible, _ := h.cluster.Topics()                  // fails only after Close
	v := &verify.Verifier{
		Relay: cfg.Name, Rows: h.withBinlog(own), Cluster: h.cluster, Kafka: KafkaOptions(cfg), Progress: h.progress,
		Checkpoint: func(ctx context.Context) (*checkpoint.Checkpoint, error) { return ReadCheckpoint(ctx, cfg) },
		DeadLetterTopics: poisonTopics(cfg, func(p config.Poison) bool {
			return p.Policy == config.PolicyDeadLetter || slices.Contains(visible, p.Topic)
		}),
		OpenDeadLetters: func(ctx context.Context, topic string) (*redrive.Queue, error) {
			return OpenDeadLetters(ctx, cfg, topic)
		},
		Marking:       commandMarking(cfg),
		Rules:         storedRules(cfg),
		Compile:       func(rules rulehistory.Rules) *verify.RuleSet { return h.compileEarlier(rules, visible) },
		SkipsPoison:   func(rule int) bool { return poisonOfRule(cfg, rule).Policy == config.PolicySkip },
		HaltsOnPoison: func(rule int) bool { return poisonOfRule(cfg, rule).Policy == config.PolicyHalt },
		IDHeaders:     idHeaders(cfg), SharedIDs: len(sources) > 1 || len(h.rows.Tables) > 1, TempDir: spoolDir(h.own),
	}
	polling := ModeSwitch{Config: cfg}.in(config.ModePoll)
	foldCase := h.rows.FoldCase || cfg.Source.IgnoreTableCase
	for _, t := range h.rows.Tables {
		if len(rulesCovering(cfg, router.TableName(t.Name), foldCase)) > 0 { // the audit reads retired tables too
			v.PolledTables = append(v.PolledTables, outboxTable(polling, t.Name, foldCase))
		}
	}
	if v.Rows.Binlog != nil && own.Source.BinlogDir != "" {
		for _, dir := range []string{own.Source.BinlogDir, ""} {
			v.Rows.Binlog.AfterHoles = append(v.Rows.Binlog.AfterHoles, earliestWith(own, dir))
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
		return positionAt(ctx, &cfg, config.StartEarliest, slog.New(slog.DiscardHandler))
	}
}

// executedOn returns the transactions of some sources, or nil if one of them does not respond.
func executedOn(ctx context.Context, sources []*config.Config) *gtid.Set {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	all := new(gtid.Set)
	for _, cfg := range sources {
		err := onSource(ctx, cfg, func(c *binlog.Conn, l binlog.Login) error {
			s, err := c.Server(l.Address)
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

func idHeaders(cfg *config.Config) []string {
	names := []string{"id", "ce_id"}
	for _, t := range cfg.Tables {
		for _, header := range t.Headers {
			if idTemplate.MatchString(header.Value) {
				names = append(names, header.Name)
			}
		}
	}
	return names
}

// withBinlog returns a reader that opens the binlog as cfg says.
func (h *History) withBinlog(cfg config.Config) *outboxread.Reader {
	rows, log := *h.rows, slog.New(slog.DiscardHandler)
	if cfg.Source.Polls() {
		return &rows
	}
	rows.Binlog = &outboxread.Binlog{
		Open: func(start *gtid.Set, hooks relay.SourceHooks) (relay.Source, error) {
			return openSource(&cfg, rows.Router, start, hooks, log, nil)
		},
		PositionAt: func(ctx context.Context, t time.Time) (*gtid.Set, error) {
			ctx, cancel := context.WithTimeout(ctx, positionTimeout)
			defer cancel()
			start := config.StartEarliest
			if !t.IsZero() {
				start = t.UTC().Format(time.RFC3339)
			}
			set, err := positionAt(ctx, &cfg, start, log)
			halt, ok := errors.AsType[*binlog.SourceError](err)
			namesFiles := ok && cfg.Source.BinlogDir != "" && (halt.Missing != nil || halt.Err != nil)
			if ok && halt.Reason == binlog.ReasonPurged && !namesFiles {
				return nil, outboxread.ErrPurged
			}
			return set, err
		},
	}
	return &rows
}

// outboxReader reads the primary or, if there is none and source.read_from allows it, the first replica.
func outboxReader(ctx context.Context, cfg *config.Config) (*outboxread.Reader, error) {
	rows, err := connectedReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rows.Conn.Close()
	rows.Conn = nil
	return rows, nil
}

// connectedReader is outboxReader, but leaves the reader its connection until ctx ends.
func connectedReader(ctx context.Context, cfg *config.Config) (found *outboxread.Reader, err error) {
	primaryOnly := cfg.Source.ReadFrom == config.ReadFromPrimary
	err = sourceRotation(cfg).Try(ctx, func(l mysqlconn.Login) error {
		c, err := mysqlconn.Dial(ctx, l)
		if err != nil {
			return err
		}
		defer func() {
			if found == nil || found.Conn != c {
				c.Close()
			}
		}()
		role, err := primary.RoleOf(ctx, c)
		if err != nil {
			return err
		}
		primary := role >= mysqlsession.Writable
		if primary || found == nil && (!primaryOnly || role == mysqlsession.Replica) {
			r, err := outboxReaderOn(ctx, cfg, (*binlog.Conn)(c), l)
			if err != nil {
				return err
			}
			if found != nil {
				found.Conn.Close()
			}
			r.Conn = c
			found, r.Replica = r, !primary && !primaryOnly
			if primary {
				return nil
			}
		}
		return fmt.Errorf("the server at %s is read-only and source.read_from is primary", l.At())
	})
	if found == nil {
		return nil, err
	}
	return found, nil
}

func outboxReaderOn(
	ctx context.Context, cfg *config.Config, c *binlog.Conn, l binlog.Login,
) (*outboxread.Reader, error) {
	lowerCase, err := c.Query(ctx, readTimeout, "SELECT @@lower_case_table_names")
	if err != nil {
		return nil, err
	}
	o := routes(cfg)
	o.FoldCase = lowerCase != "0" || cfg.Source.IgnoreTableCase
	r := &outboxread.Reader{Login: l, FoldCase: lowerCase != "0", RowLimit: int64(cfg.Limits.Row), Encoder: Encoder(cfg)}
	r.TempDir = writableSpoolDir(cfg)
	if r.Router, err = router.New(o); err != nil {
		return nil, err
	}
	seen := map[binlog.TableName]bool{}
	for _, pattern := range r.Router.Tables() {
		names, err := c.MatchingTables(ctx, readTimeout, binlog.TableName(pattern), o.FoldCase)
		if err != nil {
			return nil, err
		}
		if len(names) == 0 && !pattern.IsPattern() {
			names = append(names, binlog.TableName(pattern)) // reading it fails with the server's reason
		}
		for _, name := range names {
			if !seen[name] {
				seen[name] = true
				r.Tables = append(r.Tables, outboxTable(cfg, name, o.FoldCase))
			}
		}
	}
	return r, nil
}

func outboxTable(cfg *config.Config, name binlog.TableName, foldCase bool) outboxread.Table {
	rules := rulesCovering(cfg, router.TableName(name), foldCase)
	timestamp := func(r config.Table) string { return strings.Trim(cmp.Or(r.Timestamp, r.Debezium.Timestamp), "{}") }
	setsTime := func(r config.Table) bool { return timestamp(r) != "" }
	rule, timed := rules[0], rules[max(slices.IndexFunc(rules, setsTime), 0)]
	read := snapshotTables(cfg, []string{router.TableName(name).String()})[0]
	t := outboxread.Table{
		Name: name, OrderBy: cmp.Or(read.OrderBy, rule.Poll.OrderBy), JSONTypes: read.JSONTypes,
		CreatedAt: cmp.Or(rule.Poll.CreatedAt, "created_at"), Timestamp: timestamp(timed),
	}
	t.Policy, _ = MarkRules(cfg).PolicyOf(name, foldCase)
	t.TimestampZone, _ = time.LoadLocation(timed.TimeZone) // it was validated
	if cfg.Source.Polls() {
		t.Claimed = cmp.Or(rule.Poll.Processing, "PROCESSING")
		t.ClaimColumns = []string{cmp.Or(rule.Poll.LockedBy, "locked_by"), cmp.Or(rule.Poll.LockedUntil, "locked_until")}
	}
	return t
}
