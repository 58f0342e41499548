//tier:long

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// guideSection returns the text under a second-level heading of a page.
func guideSection(t *testing.T, page, heading string) string {
	t.Helper()
	_, text, found := strings.Cut(readPage(t, page), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// followGuide runs a script in an empty directory, with the variables that the guides ask for. It returns the
// standard output, and fails the test at the first command that fails.
func followGuide(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka, script string) string {
	t.Helper()
	self, err := os.Executable()
	sandbox.Require(t, err)
	bin := t.TempDir()
	programs := map[string]string{
		"outbox-relay":              self,
		"mysql":                     m.Tool(t, "mysql"),
		"kafka-console-consumer.sh": sandbox.KafkaTool(t, "kafka-console-consumer.sh"),
	}
	for name, program := range programs {
		sandbox.Require(t, os.Symlink(program, filepath.Join(bin, name)))
	}
	host, port, err := net.SplitHostPort(m.Addr())
	sandbox.Require(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var out, log sandbox.Buffer
	cmd := exec.CommandContext(ctx, "bash", "-euxo", "pipefail", "-c", script)
	cmd.Dir = t.TempDir()
	cmd.Stdout, cmd.Stderr = &out, &log
	cmd.WaitDelay = time.Second
	cmd.Env = append(os.Environ(), childVariable+"=1", "PATH="+bin+":"+os.Getenv("PATH"), "KAFKA="+k.Addrs()[0],
		"MYSQL_HOST="+host, "MYSQL_TCP_PORT="+port, "MYSQL_PASSWORD=Change/me&1", "MYSQL_URL=mysql://root@"+m.Addr(),
		"OUTBOX_RELAY__HTTP__ADDRESS="+sandbox.ReserveAddr(t))
	if err := sandbox.RunProcess(t, cmd).Wait(); err != nil {
		t.Fatalf("%v:\n%s\n%s", err, log.String(), out.String())
	}
	return out.String()
}

// The guides name their databases and topics, so they get servers of their own.
func TestGuidesRunAsPrinted(t *testing.T) {
	t.Parallel()
	m, k := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	sandbox.Require(t, m.Exec(t.Context(), "CREATE DATABASE shop"))
	t.Run("taking over from a polling worker", func(t *testing.T) {
		t.Parallel()
		followWorkerGuide(t, m, k)
	})
	t.Run("local development", func(t *testing.T) {
		t.Parallel()
		followLocalGuide(t, m, k)
	})
}

// The worker leaves a row in each of its states, and the application writes another before each step.
func followWorkerGuide(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka) {
	guide := readPage(t, "docs/adopt/existing-table.md")
	insert := func(state, payload string) string {
		return fmt.Sprintf("INSERT INTO shop.outbox (aggregate_type, aggregate_id, event_type, payload, state) "+
			"VALUES ('invoice', '7', 'Changed', JSON_QUOTE('%s'), '%s')", payload, state)
	}
	sandbox.Require(t, k.CreateTopic(t.Context(), "outbox.event.invoice", 1, 1, nil))
	sandbox.Require(t, m.Exec(t.Context(), codeBlocks(guide, "sql")[0],
		insert("SENT", "sent"), "UPDATE shop.outbox SET sent_at = UTC_TIMESTAMP() - INTERVAL 1 MINUTE",
		insert("ERROR", "failed"), insert("SENDING", "claimed")))
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	worker, err := sarama.NewSyncProducer(k.Addrs(), config)
	sandbox.Require(t, err)
	defer worker.Close()
	sent := sentRecord(7, `"sent"`, "id", 1)
	sent.Topic = "outbox.event.invoice"
	sandbox.Require(t, worker.SendMessages([]*sarama.ProducerMessage{sent}))

	var script strings.Builder
	for i, step := range codeBlocks(guide, "sh") {
		fmt.Fprintf(&script, "mysql -u root -e %q\n%s", insert("NEW", fmt.Sprint("step ", i+1)), step)
	}
	out := followGuide(t, m, k, script.String()+`
mysql -u root -Ne "SELECT CONCAT('unsent: ', COUNT(*)) FROM shop.outbox WHERE state <> 'SENT'"
kafka-console-consumer.sh --bootstrap-server "$KAFKA" --topic outbox.event.invoice --partition 0 --offset 1 \
  --max-messages 6
`)
	holds(t, out, []string{"1 of 1 recent row gives the same record", " 0 failed",
		"delivered      6\n", "duplicate records: 0\n", `
unsent: 0
"failed"
"claimed"
"step 1"
"step 2"
"step 3"
"step 4"
`})
}

// The table and the row are those of the page on the outbox table.
func followLocalGuide(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka) {
	statements := codeBlocks(readPage(t, "docs/build/table.md"), "sql")
	table, row := statements[0], statements[1]
	steps := strings.Join(codeBlocks(readPage(t, "docs/build/testing.md"), "sh"), "")
	const create = "outbox-relay schema --minimal\noutbox-relay schema | mysql -u root shop\n" // polling needs a status

	const asRoot = "unset MYSQL_PASSWORD\n" // that password belongs to the account of the other guide
	out := followGuide(t, m, k, asRoot+create+"mysql -u root shop <<'SQL'\n"+row+"SQL\n"+steps)
	holds(t, out, []string{
		table, `{"topic":"outbox.event.order","key":"42",`, `["idempotency_key","order-42-placed"],["source","shop"]`,
		"delivered      1\n", "OrderPlaced: 1 of 1 (id 1)\n",
	})
}
