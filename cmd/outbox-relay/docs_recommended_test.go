package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/testkit/sandbox"
)

func loadText(t *testing.T, text string, sets ...string) *config.Config {
	t.Helper()
	file := (&site{t: t, dir: t.TempDir()}).write("relay.yaml", text)
	cfg, err := config.Load(config.Options{File: file, Sets: sets, Check: setup.RuleFaults})
	sandbox.Require(t, err)
	return cfg
}

func recommend(cfg *config.Config) []check.Recommendation {
	return check.Recommend(cfg, func(one *config.Config) setup.RunOptions { return new(cli).adviceFor(cfg, one) })
}

func TestWhatIsShippedIsWhatIsRecommended(t *testing.T) {
	t.Parallel()
	page := loadText(t, codeBlocks(readPage(t, "docs/run/checklist.md"), "yaml")[0])
	if lacking := recommend(page); len(lacking) > 0 {
		t.Errorf("the checklist lacks %+v", lacking)
	}

	shipped := map[string]string{}
	plain, _ := filepath.Glob(repository + "/deploy/kubernetes*.yaml")
	for _, file := range plain {
		shipped[filepath.Base(file)] = manifests(t, file)[0].Data["outbox-relay.yaml"]
	}
	examples, _ := filepath.Glob(repository + "/deploy/helm/examples/*.yaml")
	for _, file := range examples {
		var values struct{ Config any }
		sandbox.Require(t, yaml.Unmarshal([]byte(fileText(t, file)), &values))
		text, _ := yaml.Marshal(values.Config)
		shipped[filepath.Base(file)] = string(text)
	}
	if len(shipped) < 6 {
		t.Fatalf("found only %d files", len(shipped))
	}

	for name, text := range shipped {
		exceptions := []string{"source.tls.mode", "kafka.tls.mode"} // they need the user's Secrets
		if name == "single.yaml" || name == "kubernetes.yaml" {     // one pod, with a volume
			exceptions = append(exceptions, production.Store)
		}

		cfg := loadText(t, text)
		for _, r := range recommend(cfg) {
			if !slices.Contains(exceptions, r.Key) {
				t.Errorf("%s lacks %q", name, r.Lines)
			}
		}
		if cfg.Kafka.Compression != page.Kafka.Compression {
			t.Errorf("%s compresses with %s", name, cfg.Kafka.Compression)
		}
		got, want := cfg.Tables[0], page.Tables[0]
		if got.Topic != want.Topic || !slices.Equal(got.Headers, want.Headers) || got.AfterPublish != want.AfterPublish {
			t.Errorf("%s has another topic, other headers or another cleanup than the checklist", name)
		}
	}
}

func TestTheHelmPairIsTheChecklistWithOneSecret(t *testing.T) {
	t.Parallel()
	var values struct {
		Secrets []string `yaml:"existingSecrets"`
		Config  any
	}
	sandbox.Require(t, yaml.Unmarshal([]byte(readPage(t, "deploy/helm/examples/pair.yaml")), &values))
	text, _ := yaml.Marshal(values.Config)
	if len(values.Secrets) != 1 {
		t.Fatalf("the Secrets are %q", values.Secrets)
	}

	page := codeBlocks(readPage(t, "docs/run/checklist.md"), "yaml")[0]
	mounted := strings.ReplaceAll(page, "/etc/outbox-relay/", "/run/secrets/outbox-relay/"+values.Secrets[0]+"/")
	if got, want := config.Print(loadText(t, string(text))), config.Print(loadText(t, mounted)); !slices.Equal(got, want) {
		t.Errorf("the example has\n%s\nand the checklist has\n%s", got, want)
	}

	install := codeBlocks(guideSection(t, "docs/run/deploy.md", "Kubernetes"), "sh")[0]
	holds(t, install, []string{"create secret generic " + values.Secrets[0] + " "})
	for _, file := range regexp.MustCompile(`/etc/outbox-relay/([\w.-]+)`).FindAllStringSubmatch(page, -1) {
		holds(t, install, file[1:])
	}
}

func TestRulesToCopyRepeatNoDefaultAndKeepTheFilter(t *testing.T) {
	t.Parallel()
	examples := []string{string(config.Example()), readPage(t, "deploy/compose/outbox-relay.yaml")}
	for _, text := range append(examples, codeBlocks(readPage(t, "docs/build/rules.md"), "yaml")...) {
		var file struct {
			Tables []struct {
				Table, Preset, Topic string
				Headers              []config.Header
			}
		}
		sandbox.Require(t, yaml.Unmarshal([]byte(text), &file))

		for _, rule := range file.Tables {
			spreads := slices.Contains(rule.Headers, config.Header{Name: "*", Value: "{headers}"})
			if spreads != (rule.Preset == config.PresetNone) {
				t.Errorf("%+v leaves out the headers column, or repeats its preset", rule)
			}
			if strings.Contains(rule.Topic, "{aggregate_type}") || rule.Topic == "outbox.event.{aggregate_type|topic}" {
				t.Errorf("%+v has a topic without the filter, or repeats its preset", rule)
			}
		}
	}
}

func TestRecommendedLinesFitTheFile(t *testing.T) {
	t.Parallel()
	const (
		source  = "source: {address: db}\n"
		table   = "tables: [{table: a.o}]\n"
		second  = source + "tables: [{table: a.o}, {table: a.p, after_publish: {%s}}]"
		shards  = "sources: [{name: a, address: a}, {name: b, address: [b, c], tables: [{table: b.o}]}]\n" + table
		cleanup = " [after_publish: {action: delete, retention: 24h}] []"
		move    = "outbox-relay checkpoint move --from checkpoint.store=file"
	)
	for name, c := range map[string]struct{ file, key, want string }{
		"no cleanup": {source + table, production.Cleanup, "[tables[0]]" + cleanup},
		"two rules of a table": {
			source + "tables: [{table: a.o, when: {id: [1]}}, {table: a.o}]", production.Cleanup, "[tables[0]]" + cleanup,
		},
		"beside marks":    {fmt.Sprintf(second, "action: mark"), production.Cleanup, ""},
		"beside a delete": {fmt.Sprintf(second, "action: delete"), production.Cleanup, ""},
		"beside a delayed delete": {
			fmt.Sprintf(second, "action: delete, retention: 2h"), production.Cleanup,
			"[tables[0]] [after_publish: {action: delete, retention: 2h}] []",
		},
		"polling":          {"source: {address: db, mode: poll}\n" + table, production.Cleanup, ""},
		"a source's rules": {shards, production.Cleanup, "[tables[0] sources[1].tables[0]]" + cleanup},

		"one address":   {source + table, "source.read_from", ""},
		"two addresses": {"source: {address: [a, b]}\n" + table, "source.read_from", "[source] [read_from: primary] []"},
		"of a source":   {shards, "source.read_from", "[sources[1]] [read_from: primary] []"},

		"no GTIDs": {"source: {address: db, position: file}\n" + table, "source.position", "[source] [position: gtid] []"},
		"GTIDs":    {source + table, "source.position", ""},

		"a socket": {"source: {address: /mysql.sock}\n" + table, "source.tls.mode", ""},
		"unverified TLS": {
			"source: {address: db, tls: {mode: required}}\n" + table, "source.tls.mode",
			"[source.tls] [mode: verify-identity ca: <file>] []",
		},

		"a path stays": {
			source + table + "checkpoint: {path: /c}", production.Store, "[checkpoint] [store: mysql] [" + move + "]",
		},
		"Kafka's store": {source + table + "checkpoint: {store: kafka}", production.Store, ""},
		"a move for each source": {
			shards, production.Store, "[] [checkpoint: {store: mysql}] [" + move + " --source r-a " + move + " --source r-b]",
		},
	} {
		got := ""
		for _, r := range recommend(loadText(t, c.file, "name=r", "source.user=u", "kafka.brokers=k:1")) {
			if r.Key == c.key {
				got += fmt.Sprint(r.Under, r.Lines, r.Commands)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestAnExplicitDefaultIsAChoice(t *testing.T) {
	t.Parallel()
	const file = "source: {address: db, user: u}\ntables: [{table: a.o}]\nkafka: {brokers: k}\naudit: {enabled: false}"
	written := production.ReadWritten(loadText(t, file, "checkpoint.store=file"))
	for key, want := range map[string]bool{
		"audit.enabled": true, "checkpoint.store": true, "source.read_from": false, "kafka.create_topics.enabled": false,
	} {
		if written.Has(key) != want {
			t.Errorf("%s: want %t", key, want)
		}
	}
}

func TestOnlyPassedChecksWithoutAdviceAreFolded(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("word ", 80)
	report := &preflight.Report{Items: []preflight.Item{
		{Area: "a", Name: "quiet", State: preflight.OK},
		{Area: "b", Name: "advised", State: preflight.OK, Remedy: "do"},
		{Area: "a", Name: "quiet", State: preflight.OK},
		{Area: "a", Name: "risky", State: preflight.Warning, Detail: long, Remedy: long},
		{Area: "c", Name: "compared", State: preflight.OK},
	}}
	var b strings.Builder
	sandbox.Require(t, printReport(&b, report, reportView{narrow: true, foldable: 4}))

	holds(t, b.String(), []string{"a   2 ok\n", "risky", "advised", "compared", "\n4 ok, 1 warning, 0 failed"})
	wantCount(t, b.String(), "quiet", 0)
	wantCount(t, b.String(), "word", 160)
	wantNarrow(t, b.String())
}

func wantNarrow(t *testing.T, text string) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		if len(line) > 120 {
			t.Errorf("%d columns: %s", len(line), line)
		}
	}
}

func TestTheACLForOneTopicDoesNotOpenAll(t *testing.T) {
	t.Parallel()
	commands := setup.KafkaCommands(loadText(t, `tables: [{table: a.o, topic: "{topic}"}]`,
		"source.address=db", "source.user=u", "kafka.brokers=k:1", "audit.enabled=true"))
	holds(t, commands.AllowRule("orders", admin.Read), []string{"--topic orders"})
	holds(t, commands.AllowRule(admin.ProbeSuffix, admin.Write), []string{"--topic '*'"})
}

func TestAPrintedCommandHasNoAccountOfAURL(t *testing.T) {
	t.Parallel()
	a := &cli{sets: []string{"schema_registry.url=https://relay:hunter2@registry"}}
	flags, _ := a.configFlags(config.Default())
	wantCount(t, flags, "hunter2", 0)
}
