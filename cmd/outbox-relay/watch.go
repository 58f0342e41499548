package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/timearg"
	"outbox-relay/router"
)

// Between two rounds, watch pauses for watchPause or --late, whichever is shorter. After a long round it pauses for
// longer, up to longestWatchPause, to spare the servers.
const watchPause, longestWatchPause = 15 * time.Second, 5 * time.Minute

// watching holds the flags of watch.
type watching struct {
	historyCommand

	listen             string
	id, idColumn, zone string
	all                bool
	watched            operate.WatchedTable
	request            watch.Request
}

func (a *cli) watchCommand() *cobra.Command {
	w := &watching{cli: a}
	c := &cobra.Command{
		Use: "watch DATABASE.TABLE", Short: "Check an existing publisher, such as Debezium or a worker",
		Long: `Check the program that publishes an outbox table today, such as Debezium or your own worker.

watch compares the last 24 hours of the table with the topics. It reports events that are missing, late,
duplicated or out of order, and shows the publishing delay if the records' timestamps reveal it. It samples
the rows and the records to find an event id by which to match them. If there is none, it matches them by
content.

You do not need a configuration file: pass --mysql, --brokers and --topics, and put the password in
MYSQL_PASSWORD. Configure TLS and SASL as you would for a relay, with --set, environment variables or
--config. If you pass neither --mysql nor --brokers, watch looks for a relay's configuration file, and
takes the topics from the table's rules.

It changes nothing, takes no lease and joins no consumer group. It needs SELECT on the table, and Describe
and Read on the topics. With REPLICATION SLAVE and REPLICATION CLIENT, it also checks the order and the
deleted rows, and counts the events that were committed without any other change. That count does not
affect the exit code, and also works for a table that outbox-relay publishes.

Exit codes: 0 nothing is missing or out of order, 1 events are missing or out of order, 6 some rows have
not arrived yet or could not be checked, for example because a server is unreachable, 64 usage,
78 configuration.`,
		Example: `  outbox-relay watch shop.outbox --mysql mysql://reader@db1 --brokers k1:9092 --topics 'outbox.event.*'
  outbox-relay watch shop.outbox --mysql mysql://reader@db1 --topics orders --id 'value:$.eventId' --since 7d
  outbox-relay watch shop.outbox --config connections.yaml --topics orders,bills --follow --listen :9734`,
		Args: oneArg("watch takes one table, such as shop.outbox"),
		RunE: func(c *cobra.Command, args []string) error {
			if err := w.parse(c, args[0]); err != nil {
				return usageError{err}
			}
			return w.run()
		},
	}
	f, q := c.Flags(), &w.request
	f.StringSliceVar(&q.Topics, "topics", nil, "all topics that receive the table's rows, separated by commas; "+
		"* is a wildcard\n(default the topics of the table's rules, if a configuration has any)")
	f.StringVar(&w.since, "since", "24h", "only rows written since this time: "+timearg.Forms)
	f.StringVar(&w.until, "until", "", "only rows written before this time")
	f.DurationVar(&q.Late, "late", time.Minute, "a row is late if it takes longer than this to reach Kafka")
	f.StringVar(&w.id, "id", "", "where the event id is in a record: header:NAME, key, key:$.PATH or value:$.PATH")
	f.StringVar(&w.idColumn, "id-column", "", "where the event id is in a row: COLUMN or COLUMN:$.PATH")
	f.StringVar(&w.selection.Where, "where", "", "an SQL condition for the rows that the publisher should send "+
		"(default all)")
	f.StringVar(&w.watched.Pending, "pending", "", "an SQL condition for the rows that the publisher has not sent yet")
	f.StringVar(&w.watched.TimeColumn, "time-column", "", "the column that holds the time when a row was written")
	f.StringVar(&w.zone, "time-zone", "", "the zone of --time-column, if it is a DATETIME (default the server's)")
	f.BoolVar(&q.Follow, "follow", false, "keep checking new rows and serve metrics, "+
		"until a signal ends it with exit code 0")
	f.StringVar(&w.listen, "listen", "localhost:9734", "the address of /metrics with --follow")
	f.BoolVar(&w.all, "all", false, fmt.Sprintf("list every event, instead of the first %d of each kind", namedOfAKind))
	f.BoolVar(&w.asJSON, "json", false, "print a JSON object with all findings; with --follow, one for each comparison")
	sourceFlag(c, &w.source, "required if --config has several")
	return c
}

func (w *watching) parse(c *cobra.Command, table string) error {
	name, err := router.ParseTableName(table)
	if err != nil {
		return err
	}
	w.watched.Name = catalog.TableName(name)
	if err := w.parseSelection(c); err != nil {
		return err
	}
	w.watched.Where = w.selection.Where
	if err := outboxread.CheckWhere(cmp.Or(w.watched.Pending, "TRUE")); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), "--where", "--pending"))
	}
	q := &w.request
	q.Since, q.Until, q.Progress = w.selection.Since, w.selection.Until, &w.progress
	q.ID.Column = watch.ParseColumn(w.idColumn)
	if w.id != "" {
		if q.ID.Record, err = watch.ParseRecordField(w.id); err != nil {
			return fmt.Errorf("--id: %w", err)
		}
	}
	if w.zone != "" {
		if w.watched.Zone, err = time.LoadLocation(w.zone); err != nil {
			return fmt.Errorf("--time-zone takes a name such as UTC or Europe/Berlin: %w", err)
		}
	}
	if err := parseTopics(c, q.Topics); err != nil {
		return err
	}
	switch {
	case name.IsPattern():
		return errors.New("watch takes one table, not a pattern; run it for each")
	case q.Late <= 0:
		return errors.New("--late must be more than 0")
	case q.Follow && w.until != "":
		return errors.New("--follow has no end; leave out --until")
	case !q.Follow && c.Flags().Changed("listen"):
		return errors.New("--listen needs --follow")
	}
	return nil
}

// parseTopics checks and trims the values of --topics.
func parseTopics(c *cobra.Command, topics []string) error {
	if c.Flags().Changed("topics") && len(topics) == 0 { // an unset shell variable must not skip the comparison
		return errors.New("--topics is empty")
	}
	for i, topic := range topics {
		topics[i] = strings.TrimSpace(topic)
		if _, err := path.Match(topic, ""); err != nil {
			return fmt.Errorf("--topics takes names, or patterns such as 'outbox.event.*', not %.200q", topic)
		}
	}
	return nil
}

// connections returns the servers' settings. Without a flag for them, they are those of the relay that is set up here.
// If the configuration has rules, connections also notes their tables as outbox tables, and the table's topics.
func (w *watching) connections() (*config.Config, error) {
	if w.mysql+w.brokers == "" || w.namesFile() {
		o := w.withKafkaPassword(config.Options{File: w.file, Env: os.Environ(), Sets: w.sets})
		if cfg, err := config.Load(o); err == nil {
			w.file, w.watched.OtherOutboxes = cfg.File, setup.OutboxTables(cfg)
			one, err := chooseOne(cfg, w.source)
			if err != nil {
				return nil, err
			}
			w.request.RuleTopics = operate.RuleTopics(one, w.watched.Name)
		} else if len(w.request.Topics) == 0 && w.namesFile() {
			return nil, fmt.Errorf("watch needs --topics, or a configuration with valid rules: %w", err)
		}
	}

	if len(w.request.Topics)+len(w.request.RuleTopics.Uses) == 0 {
		return nil, usageError{errors.New("watch needs the publisher's topics, because it has found no rule for the " +
			"table: pass, for example, --topics 'outbox.event.*'")}
	}
	return w.loadWithoutRules("watch", w.source)
}

func (w *watching) run() error {
	base, err := w.connections()
	if err != nil {
		return err
	}
	defer limitHistoryMemory()()
	ctx, stop := interruptible()
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if w.request.Follow {
		server, err := w.serveMetrics(ctx)
		if err != nil {
			return err
		}
		defer server.Close()
	}
	watcher, err := withProgress(&w.historyCommand, func() (*watch.Watcher, error) {
		return operate.OpenWatch(ctx, base, w.watched, w.request)
	})
	if err != nil {
		return err
	}
	defer watcher.Close()
	out := &watchPrinter{watching: w, watcher: watcher}
	out.printChoices()
	if w.request.Follow {
		return w.follow(ctx, watcher, out)
	}
	report, err := withProgress(&w.historyCommand, func() (*watch.Report, error) { return watcher.Round(ctx) })
	if err != nil {
		return err
	}
	defer report.Close()
	switch err := out.print(ctx, report); {
	case err != nil:
		return err
	case report.Wrong():
		return errReported
	case !report.Proved():
		return watchUnproved{}
	}
	return nil
}

// watchUnproved is errUnproved in the words of watch.
type watchUnproved struct{}

func (watchUnproved) Error() string {
	return "nothing was found missing or out of order, but some rows have yet to arrive or could not be checked"
}

func (watchUnproved) Unwrap() error { return errUnproved }

// follow compares until ctx ends. It outlasts the errors of both servers.
func (w *watching) follow(ctx context.Context, watcher *watch.Watcher, out *watchPrinter) error {
	for ctx.Err() == nil {
		began := time.Now()
		pause := min(watchPause, w.request.Late)
		report, err := watcher.Round(ctx)
		if err == nil {
			err = out.print(ctx, report)
			report.Close()
			if err != nil && ctx.Err() == nil {
				return err
			}
			pause = max(pause, min(3*time.Since(began), longestWatchPause))
		} else if ctx.Err() == nil {
			printEscaped(w.err, "warning: the comparison failed, and will be tried again: "+message(err))
		}
		_ = backoff.Sleep(ctx, pause) // the loop ends with ctx
	}
	return nil
}

func (w *watching) serveMetrics(ctx context.Context) (*http.Server, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", w.listen)
	if err != nil {
		return nil, fmt.Errorf("cannot serve metrics: %w; choose another --listen", err)
	}
	registry, mux := prometheus.NewRegistry(), http.NewServeMux()
	w.request.Metrics = watch.NewMetrics(registry, w.watched.Name.String())
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute}
	go func() { _ = server.Serve(listener) }() // ends with Close
	printEscaped(w.err, "metrics are at http://"+listener.Addr().String()+"/metrics")
	return server, nil
}
