package e2e

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"outbox-relay/relay/relaytest"
)

// ChaosResult is the outcome of [Chaos].
type ChaosResult struct {
	Outcome
	Kills    int // of the relay
	Compared int // arrivals in Kafka that were compared with a checkpoint
}

func (r *chaosRun) verify(ctx context.Context) error {
	takeovers := r.countLogged(takenOver)
	restarts := r.crew.ends() + takeovers + r.audit.reloads()
	rules := relaytest.Options{ByProducer: true, Restarts: r.replays(restarts), Examples: 20}
	if r.grown > 0 {
		rules.GrownTopics = []string{r.growing()}
	}
	if r.audit != nil {
		r.site.deletedRows = true
	}
	l := newLedger()
	err := r.compare(ctx, comparison{rules: rules, inspect: func(m relaytest.Message) error {
		if err := l.received(m); !errors.Is(err, errNoRow) {
			return err
		}
		return nil
	}})
	if err != nil {
		return err
	}
	compared, ahead := l.ahead(r.sampler.samples)
	r.res.Compared = compared
	r.res.Kills = r.crew.kills
	r.wantNone("payloads out of order", slices.Concat(l.disorder, l.overtaken()))
	r.wantNone("checkpoints ahead of Kafka", ahead)
	r.wantNone("checkpoints that went back", r.sampler.back)
	r.out.figure("checkpoints read", "%d, compared with %d arrivals in Kafka", len(r.sampler.samples), compared)
	r.out.figure("kills, stops, takeovers of the relay", "%d, %d, %d", r.crew.kills, r.crew.stops, takeovers)
	r.addFaultFigures()
	if r.audit != nil {
		r.out.check(r.audit.result.Err())
		r.out.figures = append(r.out.figures, r.audit.result.rows()...)
		r.audit.cleanup.report()
	}
	return nil
}

func (r *chaosRun) wantNone(what string, found []string) {
	r.out.figure(what, "%d", len(found))
	if len(found) > 0 {
		r.out.failf("%d %s: %q", len(found), what, found[:min(5, len(found))])
	}
}

func (r *chaosRun) addFaultFigures() {
	made := 0
	for _, count := range r.counts {
		made += count.made
	}
	r.out.figure("faults", "%d in %.0f s", made, time.Since(r.timeline.begin).Seconds())
	for _, f := range r.faults {
		count := r.counts[f.name]
		text := fmt.Sprint(count.made)
		if count.refused > 0 {
			text += fmt.Sprintf(", %d not taken by the servers", count.refused)
		}
		r.out.figure("  "+f.name, "%s", text)
	}
	addStall := func(name string, s stall) {
		r.out.figure(name, "%.1f s, %.1f s of them with all undone: %s",
			s.length().Seconds(), s.alone.Seconds(), s.causes)
	}
	longest, healed := r.timeline.longest()
	addStall("longest time without acknowledgement", longest)
	addStall("longest after all was undone", healed)
}

// record writes all that is known of a failed run into its folder.
func (r *chaosRun) record(ctx context.Context, failure error) {
	dir := r.site.Dir
	account := r.out.String() + "\n" + failure.Error()
	// What cannot be written is missed there.
	_ = os.WriteFile(filepath.Join(dir, "account.txt"), []byte(account+"\n"), 0o644)
	_ = os.WriteFile(filepath.Join(dir, "timeline.txt"), []byte(r.timeline.String()), 0o644)
	_ = os.WriteFile(filepath.Join(dir, "mysql.log"), []byte(r.o.MySQL.LogTail()), 0o644)
	for i := range r.o.Kafka.Addrs() {
		b := r.o.Kafka.Broker(i + 1)
		log, _ := os.ReadFile(filepath.Join(filepath.Dir(b.DataDir()), "kafka.log"))
		_ = os.WriteFile(filepath.Join(dir, fmt.Sprintf("broker-%d.log", i+1)), log, 0o644)
	}
	if r.out.Report != nil {
		_ = r.recordMessages(context.WithoutCancel(ctx), filepath.Join(dir, "messages.tsv.gz"))
	}
}

// recordMessages writes a line for each message: topic, partition, offset, producer, key, id, position.
func (r *chaosRun) recordMessages(ctx context.Context, path string) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	z := gzip.NewWriter(f)
	defer func() { err = errors.Join(err, z.Close(), f.Close()) }()
	return r.site.Consume(ctx, func(m relaytest.Message) error {
		_, err := fmt.Fprintf(z, "%s\t%d\t%d\t%d\t%s\t%s\t%s\n",
			m.Topic, m.Partition, m.Offset, m.Producer, m.Key, headerOf(m, "id"), headerOf(m, "outbox-relay-position"))
		return err
	})
}
