package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/app"
	"outbox-relay/internal/app/setup"
)

var update = flag.Bool("update", false, "rewrite the generated parts of the reference pages")

const generatedMark = "<!-- Generated from here on: " +
	"TEST_SERVERS=1 go test ./cmd/outbox-relay -run Reference -update -->\n"

// wantGenerated compares the part of a page after generatedMark with text.
func wantGenerated(t *testing.T, name, text string) {
	t.Helper()
	head, got, _ := strings.Cut(readPage(t, name), generatedMark)
	if *update {
		if err := os.WriteFile(filepath.Join(repository, name), []byte(head+generatedMark+text), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(got, text); diff != "" {
		t.Errorf("%s is out of date; run this test with -update:\n%s", name, diff)
	}
}

func TestConfigurationReference(t *testing.T) {
	t.Parallel()
	wantGenerated(t, "docs/reference/configuration.md", "\n```yaml\n"+string(config.Example())+"```\n")
}

// The page states the shared flags and exit codes once, and leaves the examples to --help.
func TestCommandReference(t *testing.T) {
	t.Parallel()
	sharedCodes := regexp.MustCompile(`,\s(64\susage|78\sconfiguration)(\serror)?`)
	sharedFlags := regexp.MustCompile(`(?m)^ +--(source|since|until|where|table|time-column|ids|key) .*\n(?: {20,}.*\n)*`)
	var b strings.Builder
	each((&cli{out: io.Discard, err: io.Discard}).rootCommand(), func(c *cobra.Command) {
		if c.HasSubCommands() {
			return
		}
		name, usage := strings.TrimPrefix(c.CommandPath(), "outbox-relay "), strings.TrimSuffix(c.UseLine(), " [flags]")
		makeSwitchesPlain(c)
		flags := sharedFlags.ReplaceAllStringFunc(c.LocalFlags().FlagUsagesWrapped(120), func(lines string) string {
			flagName := strings.Fields(lines)[0]
			if flagName != "--source" && c.Flags().Lookup("since") == nil {
				return lines // the --table of schema selects no rows
			}
			usage += " [" + flagName + "=…]"
			return ""
		})
		text := strings.TrimSpace(usage + "\n\n" + sharedCodes.ReplaceAllString(c.Long, "") + "\n\n" + flags)
		fmt.Fprintf(&b, "\n## %s\n\n```text\n%s\n```\n", name, text)
	})
	wantGenerated(t, "docs/reference/commands.md", b.String())
}

// metricCatalog records what a relay registers. Unlike a scrape, it includes metrics that have no series yet.
type metricCatalog struct {
	mu   sync.Mutex
	rows map[string]string
}

var (
	metricDescription = regexp.MustCompile(`fqName: "(\w+)", help: (".*?"), .*constLabels: \{(.*)\}, \w+: \{(.*?)\}`)
	notALabelName     = regexp.MustCompile(`(source)?="[^"]*"|,`)
)

func (m *metricCatalog) Register(c prometheus.Collector) error {
	descriptions := make(chan *prometheus.Desc)
	go func() { c.Describe(descriptions); close(descriptions) }()
	m.mu.Lock()
	defer m.mu.Unlock()
	for d := range descriptions {
		parts := metricDescription.FindStringSubmatch(d.String())
		help, _ := strconv.Unquote(parts[2])
		labels := strings.Fields(notALabelName.ReplaceAllString(parts[3]+","+parts[4], " "))
		m.rows[parts[1]] = fmt.Sprintf("| `%s` | %s | %s |\n", parts[1], strings.Join(labels, ", "), help)
	}
	return nil
}

func (m *metricCatalog) MustRegister(all ...prometheus.Collector) {
	for _, c := range all {
		_ = m.Register(c)
	}
}

func (*metricCatalog) Unregister(prometheus.Collector) bool { return true }

func (m *metricCatalog) has(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rows[name] != ""
}

// collect runs a relay until it has registered the named metric.
func (m *metricCatalog) collect(t *testing.T, s *printSite, last string, sets ...string) {
	t.Helper()
	cfg, err := config.Load(config.Options{File: filepath.Join(s.dir, "outbox-relay.yaml"), Sets: sets})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	reloader := app.NewReloader(cfg, log, new(slog.LevelVar), m)
	one, err := openRunner(cfg, cfg, setup.RunOptions{Sink: setup.SinkKafka}, reloader, log, m)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	defer stop()
	go func() {
		for ctx.Err() == nil && !m.has(last) {
			time.Sleep(20 * time.Millisecond)
		}
		stop()
	}()
	if err := app.RunAll(ctx, []*app.Runner{one}); err != nil {
		t.Fatal(err)
	}
}

func TestMetricReference(t *testing.T) {
	t.Parallel()
	catalog := &metricCatalog{rows: map[string]string{}}
	s := newPrintSite(t, "kafka")
	s.catchUp("--sink=kafka")
	s.insert("a") // retention is measured from the last transaction that was read
	catalog.collect(t, s, "outbox_relay_binlog_retention_seconds", "checkpoint.store=kafka", "kafka.delivery=exactly-once")

	registry := httptest.NewServer(http.NotFoundHandler())
	defer registry.Close()
	s = newPrintSite(t, "file")
	catalog.collect(t, s, "outbox_relay_polls_total", "source.mode=poll", "tables[0].after_publish.action=delete",
		"audit.enabled=true",
		"checkpoint.path="+filepath.Join(s.dir, "poll.checkpoint"),
		"tables[0].schema.format=avro", "schema_registry.url="+registry.URL)

	traced := config.Default()
	traced.Tracing = config.Tracing{Enabled: true, Endpoint: registry.URL}
	run := &setup.RunOptions{Sink: setup.SinkKafka}
	stop, err := run.StartTracing(traced, "", slog.New(slog.DiscardHandler), catalog)
	if err != nil {
		t.Fatal(err)
	}
	stop()
	watch.NewMetrics(catalog, "app.outbox")

	rows := slices.Sorted(maps.Values(catalog.rows))
	wantGenerated(t, "docs/reference/metrics.md",
		"\n| Metric | Labels | Meaning |\n|---|---|---|\n"+strings.Join(rows, ""))
}
