package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// XAOptions configure [XA]. MySQL and Kafka are required; MySQL is restarted and killed, so it has to be the campaign's
// own.
type XAOptions struct {
	MySQL *sandbox.MySQL
	Kafka *sandbox.Kafka
	Build Build
	// Transactions is the number of XA transactions; ordinary ones come in between.
	Transactions int
	Seed         uint64
	// Gentle never kills the relay: it is only stopped by SIGTERM, so that no duplicate is allowed.
	Gentle bool
	// Progress gets a line for each disturbance.
	Progress Progress
}

// XAResult is the account of an XA campaign.
type XAResult struct {
	Outcome
	Load    XAStats
	Stops   int // relays ended by SIGTERM
	Kills   int // relays ended by SIGKILL
	Server  int // orderly restarts of MySQL
	Crashes int // kills of MySQL
	// Held is how many branches were prepared when a relay or MySQL was ended, in all.
	Held int
	// RolledBackReceived counts messages of rows that were rolled back.
	RolledBackReceived int
}

// XA runs XA transactions of all shapes while the relay and MySQL are ended in order and by force, and judges what a
// consumer received: the committed rows in the order of their XA COMMITs, none of the others, and duplicates only
// where a relay was killed.
func XA(ctx context.Context, o XAOptions) (*XAResult, error) {
	c := &xaCampaign{o: o, random: rand.New(rand.NewPCG(o.Seed, 3))}
	// Little memory, so that branches are spooled.
	site := SiteOptions{MySQL: o.MySQL, Kafka: o.Kafka, Label: "xa", Config: "limits: {buffer: 2MiB}"}
	return &c.res, c.run(ctx, &c.res.Outcome, scenario{
		site: site, build: o.Build, seed: o.Seed,
		start: c.start, disturb: c.disturbUnderLoad, drain: c.drain, verify: c.verify, cleanup: c.cleanup,
	})
}

type xaCampaign struct {
	runner
	o      XAOptions
	xa     *xaLoad // in place of the runner's load
	res    XAResult
	random *rand.Rand
}

func (c *xaCampaign) start(ctx context.Context) (err error) {
	c.xa, err = c.site.newXALoad(ctx, c.o.Transactions, c.o.Seed)
	if err != nil {
		return err
	}
	return c.startRelay(ctx)
}

// cleanup rolls back prepared branches, which would block DROP DATABASE.
func (c *xaCampaign) cleanup() {
	if c.xa != nil {
		c.xa.close()
	}
}

func (c *xaCampaign) disturbUnderLoad(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loaded := make(chan error, 1)
	go func() { // ends with its transactions or with ctx
		err := c.xa.run(ctx)
		if err != nil {
			cancel()
		}
		loaded <- err
	}()
	err := c.disturb(ctx)
	if err != nil {
		cancel()
	}
	failed := <-loaded
	if err == nil || failed != nil && !errors.Is(failed, context.Canceled) {
		err = failed // the cause, where one has ended the other
	}
	return err
}

// disturbance is one way to disturb.
type disturbance struct {
	name string
	make func(context.Context) error
}

// disturb makes the disturbances of all phases, spread over each.
func (c *xaCampaign) disturb(ctx context.Context) error {
	first := 0
	for _, p := range c.xa.phases {
		deck := c.deck(p)
		for i, d := range deck {
			due := int64(first + (p.last-first)*(i+1)/(len(deck)+1))
			err := sandbox.Poll(ctx, func() (bool, error) {
				if !c.relay.Running() {
					return false, fmt.Errorf("the relay ended by itself with code %d", c.relay.ExitCode())
				}
				if strings.Contains(c.relay.Log(), "msg=halted") {
					return false, errors.New("the relay has halted")
				}
				return c.xa.ended.Load() >= due, nil
			})
			if err != nil {
				return err
			}
			held := int(c.xa.pending.Load())
			c.res.Held += held
			if err := d.make(ctx); err != nil {
				return err
			}
			c.o.Progress.printf("%s with %d branches prepared; %d XA transactions have ended",
				d.name, held, c.xa.ended.Load())
		}
		close(p.disturbed)
		first = p.last
	}
	return nil
}

// deck gives the disturbances of a phase in a random order.
func (c *xaCampaign) deck(p *xaPhase) []disturbance {
	deck := []disturbance{{"relay stopped", c.stopRelay}}
	if !c.o.Gentle {
		deck = append(deck, disturbance{"relay killed", c.killRelay})
	}
	if p.uniform {
		deck = append(deck, disturbance{"MySQL restarted", c.restartMySQL}, disturbance{"MySQL killed", c.killMySQL})
	}
	c.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
	return deck
}

func (c *xaCampaign) stopRelay(ctx context.Context) error {
	c.res.Stops++
	// A process that has hardly begun knows no signal yet.
	err := sandbox.Poll(ctx, func() (bool, error) {
		return !c.relay.Running() || strings.Contains(c.relay.Log(), "outbox-relay starts"), nil
	})
	if err != nil {
		return err
	}
	if err := c.relay.stopInTime(ctx); err != nil {
		return err
	}
	return c.startRelay(ctx)
}

func (c *xaCampaign) killRelay(ctx context.Context) error {
	c.res.Kills++
	c.relay.Kill()
	return c.startRelay(ctx)
}

func (c *xaCampaign) restartMySQL(ctx context.Context) error {
	c.res.Server++
	defer c.xa.endMySQL()()
	return c.o.MySQL.Restart(ctx)
}

func (c *xaCampaign) killMySQL(ctx context.Context) error {
	c.res.Crashes++
	defer c.xa.endMySQL()()
	if err := c.o.MySQL.Kill(); err != nil {
		return err
	}
	return c.o.MySQL.Start(ctx)
}

// drain writes a last marker to each topic and waits for it. A rolled-back row would have arrived by then.
func (c *xaCampaign) drain(ctx context.Context) error {
	left, err := recoverXA(ctx, c.site.DB)
	if err != nil {
		return err
	}
	for _, xid := range left {
		if _, back := c.xa.forgotten[xid]; !back { // MySQL remembers some after another restart
			return fmt.Errorf("branch %s is still prepared", xid)
		}
		delete(c.xa.forgotten, xid)
		if _, err := c.site.DB.ExecContext(ctx, "XA ROLLBACK "+xid); err != nil {
			return err
		}
	}
	for _, kind := range kinds {
		if err := c.site.Insert(ctx, Row{Kind: kind, Key: xaMarker}); err != nil {
			return err
		}
	}
	return c.relayed(ctx)
}

// relayed waits until the stored checkpoint contains the markers, which are the last that was executed. It then
// lacks the PREPAREs of the branches that MySQL has forgotten and nothing else: no end of them is in the binlog, so
// the relay holds their rows.
func (c *xaCampaign) relayed(ctx context.Context) error {
	executed, err := c.site.Executed(ctx)
	if err != nil {
		return err
	}
	marker := new(gtid.Set)
	for g := range executed.Ranges() {
		g.First = g.Last
		marker.AddRange(g)
	}
	if err := c.relay.WaitCheckpoint(ctx, marker); err != nil {
		return err
	}
	stored, err := c.relay.Checkpoint()
	if err != nil {
		return err
	}
	missing := gtid.Minus(executed, stored.GTIDSet)
	if n := int(missing.Count()); n != len(c.xa.forgotten) {
		return fmt.Errorf("the checkpoint lacks %s, and MySQL has forgotten %d branches", missing, len(c.xa.forgotten))
	}
	return nil
}

const xaMarker = "the-end"

// readRows reads each key's rows in commit order, which the ids do not show.
func (c *xaCampaign) readRows(ctx context.Context, v *relaytest.Validator) error {
	if err := c.xa.writeOrder(ctx); err != nil {
		return err
	}
	rows := 0
	for _, table := range []string{"orders_outbox", "shipments_outbox"} {
		q := relaytest.OutboxQuery{Table: table + " o", TopicPrefix: c.site.Name + ".", Order: orderOfCommits}
		n, err := relaytest.ReadOutbox(ctx, c.site.DB, q, v)
		if err != nil {
			return err
		}
		rows += n
	}
	if want := c.res.Load.Rows + len(kinds); rows != want {
		return fmt.Errorf("the tables have %d rows, and %d were committed: the campaign's own account is wrong", rows, want)
	}
	return nil
}

func (c *xaCampaign) verify(ctx context.Context) error {
	c.res.Load = c.xa.stats()
	rules := relaytest.Options{Restarts: c.res.Kills}
	err := c.compare(ctx, comparison{rules: rules, rows: c.readRows, inspect: func(m relaytest.Message) error {
		if _, rolledBack := c.xa.rolledBack[headerOf(m, "idempotency_key")]; rolledBack {
			c.res.RolledBackReceived++
		}
		return nil
	}})
	if c.res.RolledBackReceived > 0 {
		c.out.failf("%d messages of rows that were rolled back", c.res.RolledBackReceived)
	}
	c.res.addFigures()
	return err
}

func (r *XAResult) addFigures() {
	l := r.Load
	var ends []string
	for i, name := range xaEnds {
		ends = append(ends, fmt.Sprintf("%d %s", l.Ends[i], name))
	}
	r.figure("XA transactions", "%d in %.0f s: %s", l.Transactions, l.Elapsed.Seconds(), strings.Join(ends, ", "))
	r.figure("of them",
		"%d without outbox rows, %d over compressed binlog, "+
			"%d with a row beyond the memory of open transactions, %d not detached at PREPARE",
		l.Foreign, l.Compressed, l.Large, l.Attached)
	r.figure("names", "%d that were used before, %d of 64 + 64 bytes, %d without bqual", l.Again, l.Longest, l.NoBqual)
	r.figure("most branches prepared at once", "%d", l.Most)
	r.figure("ordinary transactions in between", "%d", l.Ordinary)
	r.figure("binlogs flushed", "%d", l.Flushes)
	r.figure("relay stopped (SIGTERM), killed (SIGKILL)", "%d, %d", r.Stops, r.Kills)
	r.figure("MySQL restarted, killed", "%d, %d; %d prepared branches were forgotten by it",
		r.Server, r.Crashes, l.Forgotten)
	r.figure("branches prepared at these moments", "%.1f on average",
		float64(r.Held)/float64(max(1, r.Stops+r.Kills+r.Server+r.Crashes)))
	r.figure("rolled-back rows written, received", "%d, %d", l.RolledBackRows, r.RolledBackReceived)
}
