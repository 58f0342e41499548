package main

import (
	"bytes"
	"context"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
)

const repository = "../.."

func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// codeBlocks returns the fenced blocks of one language.
func codeBlocks(page, language string) (blocks []string) {
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

func pages(t *testing.T) []string {
	t.Helper()
	names, err := fs.Glob(os.DirFS(repository), "docs/*/*.md")
	if err != nil || len(names) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	return append(names, "README.md", "CONTRIBUTING.md", "CHANGELOG.md", "ARCHITECTURE.md",
		"docs/README.md", "docs/runbook.md", "docs/performance.md", "kit/README.md", "kit/saga/README.md")
}

func TestCIRunsTheReadmesFirstCommands(t *testing.T) {
	t.Parallel()
	blocks := codeBlocks(guideSection(t, "README.md", "Try it"), "sh")
	if len(blocks) != 2 {
		t.Fatalf("want one block for each of two commands, got %q", blocks)
	}

	// CI runs the tutorial's commands in TestTutorial.
	inCI := readPage(t, ".ci/run") + codeBlocks(readPage(t, "docs/start/tutorial.md"), "sh")[0]
	for _, command := range blocks {
		holds(t, inCI, []string{strings.TrimSpace(command)})
	}
}

// The README's shell blocks run unchanged, with the vendors' own clients, on servers at their defaults.
func TestQuickStart(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]sandbox.MySQLOptions{"without GTIDs": withoutGTIDs, "with GTIDs": {}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			followQuickStart(t, sandbox.RunMySQL(t, o), sandbox.RunKafka(t, sandbox.KafkaOptions{}))
		})
	}
}

// listedPrograms returns a directory with the programs that a section of the README asks for, and with mkdir.
func listedPrograms(t *testing.T, section string, m *sandbox.MySQL) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"go", "mysql", "kafka-topics.sh", "kafka-console-consumer.sh", "mkdir"} {
		path, err := exec.LookPath(name)
		switch name {
		case "mysql":
			path, err = m.Tool(t, name), nil
		case "kafka-topics.sh", "kafka-console-consumer.sh":
			path, err = sandbox.KafkaTool(t, name), nil
		}
		sandbox.Require(t, err)
		sandbox.Require(t, os.Symlink(path, filepath.Join(dir, name)))
		if name != "mkdir" {
			holds(t, section, []string{"`" + name + "`"})
		}
	}
	return dir
}

func followQuickStart(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka) {
	section := guideSection(t, "README.md", "Run it on your own servers")
	install, quickStart, _ := strings.Cut(strings.Join(codeBlocks(section, "sh"), ""), "\n")
	_, port, _ := net.SplitHostPort(m.Addr())
	bin := t.TempDir()
	path := []string{bin, listedPrograms(t, section, m)}
	shell := func(dir, script string) string {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var out sandbox.Buffer
		cmd := exec.CommandContext(ctx, "bash", "-euc", script)
		cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = dir, &out, &out, time.Second
		cmd.Env = append(os.Environ(), "GOBIN="+bin, "PATH="+strings.Join(path, ":"), "KAFKA="+k.Addrs()[0],
			"MYSQL_HOST=127.0.0.1", "MYSQL_TCP_PORT="+port, "OUTBOX_RELAY__HTTP__ADDRESS="+sandbox.ReserveAddr(t))
		if err := sandbox.RunProcess(t, cmd).Wait(); err != nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the relay that the script started
			t.Fatalf("%v:\n%s", err, out.String())
		}
		return out.String()
	}

	// Go uses a C compiler if it finds one, so the installation keeps the machine's programs and its build cache.
	shell(repository, "PATH='"+os.Getenv("PATH")+"'\n"+install)
	dir := t.TempDir()
	holds(t, section, []string{"`outbox-relay status`", "`kill $!`"})
	out := shell(dir, quickStart+`outbox-relay status --wait 60s
outbox-relay trace 1 && outbox-relay pause && outbox-relay resume && outbox-relay check
kill $! && wait $!`)
	holds(t, out, []string{"No problems", " 0 failed"})
	holds(t, out, []string{"outbox-relay ends"})
	record := map[string]string{}
	for line := range strings.Lines(codeBlocks(readPage(t, "README.md"), "text")[1]) {
		part, text, _ := strings.Cut(line, " ")
		record[part] = strings.Trim(text, " …\n")
	}
	holds(t, out, []string{record["headers"], "\t" + record["key"] + "\t" + record["value"] + "\n"})
	wantCount(t, out, "\nready        yes\n", 2) // before and after the INSERT
	wantCount(t, out, "\nwarning ", 0)

	// The commands from here on are not those of that section.
	path = append(path, filepath.Dir(sandbox.KafkaTool(t, "kafka-topics.sh")), os.Getenv("PATH"))

	// The command for another relay also checks this one.
	tryWatch := strings.NewReplacer("$ ", "", "...", "Change-me-1", "shop.outbox", "app.outbox_events",
		"reader@db1", "app_relay@"+m.Addr(), "k1:9092", k.Addrs()[0])
	out = shell(dir, tryWatch.Replace(codeBlocks(readPage(t, "README.md"), "console")[0]))
	holds(t, out, []string{"delivered  1\nmissing    0\n"})

	// A restart continues from the checkpoint.
	dir = filepath.Join(dir, "orders-relay")
	const catchUp = "export MYSQL_PASSWORD=Change-me-1\noutbox-relay run --until-caught-up --timeout 2m\n"
	holds(t, shell(dir, catchUp+"outbox-relay verify"), []string{"delivered      1\n"})

	// A lost checkpoint loses no row, and is reported.
	out = shell(dir, `mysql -u root -e "INSERT INTO app.outbox_events SET aggregate_type = 'order', aggregate_id = '43',
  event_type = 'OrderPlaced', payload = JSON_OBJECT('total', 7), idempotency_key = UUID()"
rm outbox-relay.checkpoint*
`+catchUp+"outbox-relay verify")
	holds(t, out, []string{"code=checkpoint_lost", "delivered      2\n"})

	// The kit's page continues from here, with another rule.
	kit := readPage(t, "kit/README.md")
	checkout, err := filepath.Abs(repository)
	sandbox.Require(t, err)
	file := filepath.Join(dir, "outbox-relay.yaml")
	text, err := os.ReadFile(file)
	sandbox.Require(t, err)
	text = bytes.Replace(text, []byte("tables:\n"), []byte(codeBlocks(kit, "yaml")[0]), 1)
	sandbox.Require(t, os.WriteFile(file, text, 0o600))
	shell(dir, "CHECKOUT='"+checkout+"'\n"+codeBlocks(kit, "sh")[0]+catchUp)
}

// checkChartValues checks that the Helm chart knows the keys of a sample.
func checkChartValues(t *testing.T, page, sample string) {
	t.Helper()
	var known, used map[string]any
	sandbox.Require(t, yaml.Unmarshal([]byte(readPage(t, "deploy/helm/outbox-relay/values.yaml")), &known))
	sandbox.Require(t, yaml.Unmarshal([]byte(sample), &used))
	for key := range used {
		if _, ok := known[key]; !ok {
			t.Errorf("%s: the chart has no value %s", page, key)
		}
	}
}

// A sample may leave out the required keys.
func TestConfigurationSamplesLoad(t *testing.T) {
	t.Parallel()
	samples := 0
	for _, name := range pages(t) {
		for _, sample := range codeBlocks(readPage(t, name), "yaml") {
			if strings.HasPrefix(sample, "# values.yaml\n") {
				checkChartValues(t, name, sample)
				continue
			}
			samples++
			tree := map[string]any{"tables": []any{map[string]any{"table": "app.outbox_events"}}}
			if err := yaml.Unmarshal([]byte(sample), &tree); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			required := map[string]map[string]any{"source": {"user": "relay"}, "kafka": {"brokers": "k1:9092"}}
			if tree["sources"] == nil {
				required["source"]["address"] = "db1:3306"
			}
			for key, section := range required {
				own, _ := tree[key].(map[string]any)
				maps.Copy(section, own)
				tree[key] = section
			}
			text, err := yaml.Marshal(tree)
			if err == nil {
				file := (&site{t: t, dir: t.TempDir()}).write("sample.yaml", string(text))
				_, err = config.Load(config.Options{File: file, Check: setup.RuleFaults})
			}
			if err != nil {
				t.Errorf("%s: %v\n%s", name, err, sample)
			}
		}
	}
	if samples < 5 {
		t.Errorf("found only %d samples", samples)
	}
}
