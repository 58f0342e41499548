package e2e

import (
	"bufio"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/relay/relaytest"
)

// FailoverResult is the account of a failover campaign.
type FailoverResult struct {
	Outcome // its report is of the rows that the last primary has
	// Kinds are how many promotions there were of each kind.
	Planned, Crashed, WithLoss, Late, Back int
	// Lost counts transactions that the old primaries had and the new ones lacked, Published those of them that had been published, Reported what
	// the relay said that it gave up.
	Lost, Published, Reported int
	// Wrong counts promotions in which what was published and lost differs from what the relay reported.
	Wrong int
	// Recoveries are the times from the new primary's first answer to the first row committed on it in Kafka.
	Recoveries []time.Duration
}

// gaveUp is the line of the relay's log with what on_divergence: continue gave up.
var gaveUp = regexp.MustCompile(`^time=(\S+) .*source\.on_divergence: continue.* transactions=(\S+)`)

// verify compares the last primary with the topics. What the primary lacks has to be what the relay reported.
func (r *failoverRun) verify(ctx context.Context) error {
	if err := r.reported(); err != nil {
		return err
	}
	have := map[string]bool{}
	for _, table := range outboxTables {
		if err := r.ids(ctx, table, have); err != nil {
			return err
		}
	}
	for _, p := range r.promotions {
		p.published = new(gtid.Set)
	}
	gone := func(m relaytest.Message) bool { return !have[headerOf(m, "id")] }
	err := r.compare(ctx, comparison{ignore: gone, inspect: func(m relaytest.Message) error {
		if gone(m) {
			return r.phantom(m, headerOf(m, "id"))
		}
		r.arrived(m)
		return nil
	}})
	if err != nil {
		return err
	}
	for n, p := range r.promotions {
		r.res.count(n+1, p)
	}
	if m := median(r.res.Recoveries); m > wantedRecovery {
		r.out.failf("the median of the recoveries is %v", m)
	}
	readFrom := "primary"
	if r.o.Any {
		readFrom = "any"
	}
	r.out.figure("MySQL", "%s", r.o.Servers[0].Version())
	r.out.figure("source.read_from", "%s", readFrom)
	r.out.figure("connections to a source", "%d", r.countLogged(sourceConnected))
	r.res.addFigures()
	return nil
}

// arrived notes when the first row of a promotion arrived.
func (r *failoverRun) arrived(m relaytest.Message) {
	for _, p := range r.promotions {
		if string(m.Key) == p.marker {
			p.took = max(time.UnixMilli(m.Appended).Sub(p.answers), 1)
		}
	}
}

// phantom notes a message whose row is not on the last primary: it was lost with the primary of its time, which its id tells.
func (r *failoverRun) phantom(m relaytest.Message, id string) error {
	n, err := strconv.Atoi(id)
	if err != nil {
		return err
	}
	text, _, _ := strings.Cut(headerOf(m, "outbox-relay-position"), "#")
	g, err := gtid.Parse(text)
	if err != nil {
		return err
	}
	epoch := n % 1_000_000_000 / epochRows
	if epoch >= len(r.promotions) {
		return fmt.Errorf("the row %s of the last primary was published in transaction %s and is not there", id, text)
	}
	r.promotions[epoch].published.Add(g)
	return nil
}

func (r *failoverRun) ids(ctx context.Context, table string, have map[string]bool) error {
	rows, err := r.site.DB.QueryContext(ctx, "SELECT id FROM "+table)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return err
		}
		have[id] = true
	}
	return rows.Err()
}

// reported reads what the relay gave up from its log; what it says before the primary after next answers belongs to a promotion.
func (r *failoverRun) reported() error {
	for _, p := range r.promotions {
		p.reported = new(gtid.Set)
	}
	lines := bufio.NewScanner(strings.NewReader(r.relay.Log()))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		m := gaveUp.FindStringSubmatch(lines.Text())
		if m == nil {
			continue
		}
		at, err := time.Parse(time.RFC3339Nano, m[1])
		if err != nil {
			return err
		}
		set, err := gtid.ParseSet(strings.Trim(m[2], `"`))
		if err != nil {
			return err
		}
		last := 0
		for n, p := range r.promotions {
			if p.answers.Before(at.Add(promotionTime)) {
				last = n
			}
		}
		r.promotions[last].reported.AddSet(set)
	}
	return lines.Err()
}

// promotionTime is how long before a primary answers the relay may have found out what it lacks.
const promotionTime = 200 * time.Millisecond

func (r *FailoverResult) count(n int, p *promotion) {
	switch p.kind {
	case switchover, switchoverRestart:
		r.Planned++
	case crashBehind:
		r.Crashed++
		r.Late++
	default:
		r.Crashed++
		if !p.lost.IsEmpty() {
			r.WithLoss++
		}
	}
	if p.back {
		r.Back++
	}
	r.Lost += int(p.lost.Count())
	r.Published += int(p.published.Count())
	r.Reported += int(p.reported.Count())
	wrong := func(format string, args ...any) {
		r.Wrong++
		r.failf("promotion %d, %s: %s", n, p.kind, fmt.Sprintf(format, args...))
	}
	switch {
	case p.took == 0:
		wrong("its first row was not published")
	case !p.published.Equal(p.reported):
		wrong("published and lost were %s, reported as lost %s", p.published, p.reported)
	case !p.lost.ContainsSet(p.published):
		wrong("published and lost were %s, and the old primary had more than the new one only by %s", p.published, p.lost)
	}
	r.Recoveries = append(r.Recoveries, p.took)
}

// wantedRecovery is the median that is asked for.
const wantedRecovery = 3 * time.Second

func (r *FailoverResult) addFigures() {
	r.figure("promotions, planned", "%d", r.Planned)
	r.figure("promotions after kill -9 of the primary",
		"%d, %d of them with a loss, %d to a replica that had not applied all, "+
			"%d whose old primary came back as it was",
		r.Crashed, r.WithLoss, r.Late, r.Back)
	r.figure("transactions lost by the servers", "%d", r.Lost)
	r.figure("of these, published before", "%d", r.Published)
	r.figure("from a new primary to its first row in Kafka", "%s", spread(r.Recoveries))
}
