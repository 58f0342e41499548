package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/snapshot"
	"outbox-relay/router"
)

// Options say what to check.
type Options struct {
	// Name is the relay's name.
	Name string
	// Login reaches the source; Address is replaced by each of Addresses.
	Login     mysqlconn.Login
	Addresses []string
	// Primary is true under source.read_from: primary.
	Primary bool
	// Start is source.start, or empty if it is not set.
	Start string
	// Rules are the relay's rules, which must be valid.
	Rules []router.Rule
	// FromLatest holds the indexes of the rules that say where to start if their table is new to the checkpoint.
	FromLatest map[int]bool

	// Snapshot lists the tables that may need a snapshot.
	Snapshot []snapshot.Table

	// DeadLetterTopics are the topics to which the rules' poison policies may send dead letters.
	DeadLetterTopics []string

	Kafka publisher.Options
	// RowLimit is the largest row that the relay takes, in bytes.
	RowLimit int64

	// CheckpointPath is the checkpoint's file, or empty for another store. CheckpointPlace is the human-readable location
	// of another store. ReadCheckpoint reads the checkpoint, with the errors of checkpoint.Store.Load.
	CheckpointPath  string
	CheckpointPlace string
	ReadCheckpoint  func() (*checkpoint.Checkpoint, error)
	// ProbeCheckpoint returns an error if the checkpoint could not be saved. It changes nothing. It is nil if other checks
	// cover that.
	ProbeCheckpoint func(context.Context) error
	// CheckpointTopic is set if the checkpoint is in Kafka.
	CheckpointTopic *kafkastore.Options

	SpoolDir   string
	SpoolLimit int64
	// Now is the clock; nil means time.Now.
	Now func() time.Time

	// Polling, if set, says that the relay is in poll mode, and checks the source in place of the binlog checks.
	Polling func(context.Context) []Item
	// DelayColumn returns the column with which poll mode would delay a table's rows. It may be nil.
	DelayColumn func(table router.TableName) string
	// Audit says that the relay also reads the topics.
	Audit bool
	// SampleTopics also checks the topics that recent rows name. That reads up to 10,000 rows for each rule.
	SampleTopics bool
	// OneBroker leaves out the login to each broker of the cluster, whose failure is never an Obstacle.
	OneBroker bool
	// Connections is how many connections the relay and a standby may need on one server. 0 omits that check.
	Connections int
	// PassGap and ContinueDiverged say that source.on_gap and source.on_divergence do not halt.
	PassGap, ContinueDiverged bool
	// Origin is the Checkpoint.Origin that a first start would store.
	Origin string
}

// statementTimeout bounds each statement on the source.
const statementTimeout = 10 * time.Second

// Run makes all checks. It blocks for some seconds, or longer if servers do not respond. If ctx ends first, the
// remaining checks are reported as not made. It returns an error only for invalid options.
func Run(ctx context.Context, o Options) (*Report, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if _, err := router.New(router.Options{Rules: o.Rules}); err != nil {
		return nil, fmt.Errorf("preflight: %w", err)
	}
	p := &plan{Options: o}
	local := p.local(ctx)
	remote := make([][]Item, len(o.Addresses)+2)
	var g errgroup.Group
	check := p.address
	if o.Polling != nil { // it finds the primary among the addresses
		g.Go(func() error { remote[0] = o.Polling(ctx); return nil })
		check = func(ctx context.Context, address string) []Item {
			return append(p.nextPrimary(ctx, address), p.pollingSession(ctx, address)...)
		}
	}
	for i, address := range o.Addresses {
		g.Go(func() error { remote[i+1] = check(ctx, address); return nil })
	}
	g.Go(func() error { remote[len(remote)-1] = p.kafka(ctx); return nil })
	_ = g.Wait()                               // no error is returned above
	if p.readable.Load() || o.Polling != nil { // one server is enough
		for i := range o.Addresses {
			tolerate(remote[i+1])
		}
	}
	r := &Report{}
	for _, items := range remote {
		r.Items = append(r.Items, items...)
	}
	r.Items = append(r.Items, local...)
	return r, nil
}

// plan is one run.
type plan struct {
	Options
	stored *checkpoint.Checkpoint // nil if there is none or it cannot be trusted
	// damaged is set if a checkpoint exists but cannot be trusted.
	damaged bool
	// readable is set if the relay could publish from one of the servers.
	readable atomic.Bool
}

// watched returns the tables and patterns of the rules.
func (p *plan) watched() []servercheck.Table {
	var tables []servercheck.Table
	for _, r := range p.Rules {
		if name, err := router.ParseTableName(r.Table); err == nil && !slices.Contains(tables, servercheck.Table(name)) {
			tables = append(tables, servercheck.Table(name))
		}
	}
	return tables
}
