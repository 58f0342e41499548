package main

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kfake"
	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/testkit/sandbox"
)

//go:embed schema.sql
var schema string

const partitions = 3

// topics of the aggregate types that the order service writes.
var topics = []string{"outbox.event.order", "outbox.event.payment"}

// clusterOptions are what differs between the demo and the local stack.
type clusterOptions struct {
	relay        string // the binary; empty means to build it
	schema       string // statements that create the database shop, each ending its line with a semicolon
	ports        ports
	allowStandIn bool // on a machine that cannot run Kafka
}

// cluster is the two servers, and the binary of the relay that will run between them.
type cluster struct {
	options clusterOptions
	relay   string // an absolute path
	mysql   *sandbox.MySQL
	db      *sql.DB // of the database shop
	brokers []string
	kafka   string // what the brokers are, for people

	mu      sync.Mutex
	closers []func() error
}

// startCluster fetches both servers where the cache lacks them, starts them and makes the table and the topics.
// Meanwhile it builds the relay.
func startCluster(ctx context.Context, s *screen, o clusterOptions) (*cluster, error) {
	c := &cluster{options: o}
	s.note("building the relay, and starting MySQL and Kafka")
	var p progress
	cached := cacheSize()
	stop := reportProgress(s, func() string { return p.describe(cacheSize() - cached) })

	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer p.relay.Store(true)
		return c.findRelay(groupCtx, &p)
	})
	group.Go(func() error {
		defer p.mysql.Store(true)
		return c.startMySQL(groupCtx, s)
	})
	group.Go(func() error {
		defer p.kafka.Store(true)
		return c.startKafka(groupCtx, s)
	})
	err := group.Wait()
	stop()

	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Close ends both servers and removes their data.
func (c *cluster) Close() error {
	var all error
	for i := len(c.closers) - 1; i >= 0; i-- {
		all = errors.Join(all, c.closers[i]())
	}
	c.closers = nil
	return all
}

func (c *cluster) closeLater(f func() error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closers = append(c.closers, f)
}

// findRelay builds the relay, unless the options name one.
func (c *cluster) findRelay(ctx context.Context, p *progress) (err error) {
	if c.options.relay != "" {
		c.relay, err = filepath.Abs(c.options.relay)
		return err
	}
	c.relay, err = sandbox.RelayWithProgress(ctx, sandbox.Build{}, func() { p.compiled.Add(1) })
	return err
}

func (c *cluster) startMySQL(ctx context.Context, s *screen) error {
	m, err := sandbox.StartMySQL(ctx, sandbox.MySQLOptions{
		Port:     c.options.ports.mysql,
		Progress: func(line string) { s.note("MySQL: %s", line) },
	})
	if err != nil {
		return err
	}
	c.mysql = m
	c.closeLater(m.Close)
	statements := strings.Split(strings.TrimSpace(c.options.schema), ";\n")
	if err := m.Exec(ctx, statements...); err != nil {
		return fmt.Errorf("making the tables: %w", err)
	}
	if c.db, err = m.Open("shop"); err != nil {
		return err
	}
	c.closeLater(c.db.Close)
	s.note("MySQL %s runs at %s", m.Version(), m.Addr())
	return nil
}

func (c *cluster) startKafka(ctx context.Context, s *screen) error {
	k, err := sandbox.StartKafka(ctx, sandbox.KafkaOptions{
		Port:     c.options.ports.kafka,
		Progress: func(line string) { s.note("Kafka: %s", line) },
	})
	var missing *sandbox.MissingError
	if c.options.allowStandIn && errors.As(err, &missing) {
		return c.startStandIn(s, missing)
	}
	if err != nil {
		return err
	}
	c.closeLater(k.Close)
	for _, topic := range topics {
		if err := k.CreateTopic(ctx, topic, partitions, 0, nil); err != nil {
			return err
		}
	}
	c.brokers, c.kafka = k.Addrs(), "Kafka "+sandbox.KafkaVersion
	s.note("Kafka %s runs at %s", sandbox.KafkaVersion, strings.Join(c.brokers, ","))
	return nil
}

// startStandIn starts a broker in this process, for a machine that cannot run Kafka.
func (c *cluster) startStandIn(s *screen, missing *sandbox.MissingError) error {
	k, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, topics...))
	if err != nil {
		return fmt.Errorf("starting a stand-in for Kafka: %w", err)
	}
	c.closeLater(func() error { k.Close(); return nil })
	c.brokers, c.kafka = k.ListenAddrs(), "a stand-in broker inside this program"
	s.note("%s", s.paint(red, "NOT A REAL KAFKA: "+missing.Error()))
	s.note("%s", s.paint(red, "this run uses a stand-in broker inside the demo at "+strings.Join(c.brokers, ",")+" that keeps records in memory only"))
	return nil
}
