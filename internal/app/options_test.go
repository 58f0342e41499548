package app

import (
	"log/slog"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay"
	"outbox-relay/relay/standby"
)

func TestWhatAStandbyDoesWithoutTheLeadersCheckpoint(t *testing.T) {
	t.Parallel()
	const kafka, stdout = setup.SinkKafka, setup.SinkStdout
	for name, c := range map[string]struct {
		sink           setup.Sink
		set            string
		want           standby.Fallback
		shared, tested bool
	}{
		"no start is set":         {kafka, "log.level=info", standby.Skips, false, true},
		"it starts at the end":    {kafka, "source.start=latest", standby.Skips, false, true},
		"it starts at an age":     {kafka, "source.start=2h", standby.Skips, false, true},
		"it reads the binlog":     {kafka, "source.start=earliest", standby.Repeats, false, true},
		"the store is in MySQL":   {kafka, "checkpoint.store=mysql", standby.Skips, true, true},
		"it polls":                {kafka, "source.mode=poll", standby.Continues, true, true},
		"it prints from the end":  {stdout, "source.start=latest", standby.Skips, false, false},
		"it prints the binlog":    {stdout, "source.start=earliest", standby.Continues, false, false},
		"it prints what it polls": {stdout, "source.mode=poll", standby.Continues, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, err := config.Load(config.Options{Search: []string{}, Sets: []string{
				"source.address=db.invalid:3306", "source.user=relay", "kafka.brokers=k.invalid:9092",
				"tables.0.table=a.b", c.set,
			}})
			sandbox.Require(t, err)
			o, err := RelayOptions(cfg, setup.RunOptions{Sink: c.sink}, slog.New(slog.DiscardHandler), nil)
			sandbox.Require(t, err)

			got := o.Standby
			if got.WithoutCheckpoint != c.want || got.SharedStore != c.shared || (got.Checker != nil) != c.tested {
				t.Errorf("got %+v, want %+v", got, c)
			}
			if _, polls := o.Source.(relay.PollSource); polls != cfg.Source.Polls() {
				t.Errorf("the source is a %T", o.Source)
			}
		})
	}
}
