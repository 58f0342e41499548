package kit_test

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// codeBlocks returns the manual's code in one language.
func codeBlocks(t *testing.T, language string) []string {
	var blocks []string
	for _, name := range []string{"README.md", "saga/README.md", "../docs/build/languages.md"} {
		page, err := os.ReadFile(name)
		kittest.Must(t, err)
		for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(page, -1) {
			blocks = append(blocks, string(match[1]))
		}
	}
	return blocks
}

// The manual's SQL writes an event and records it as consumed, so the Go consumer must find a duplicate. It also
// replies to a saga.
func (s system) testManualSQL(t *testing.T) {
	checkout, err := saga.New(saga.Config{
		Name: "checkout", DB: s.DB, ReplyTo: "checkout", Steps: []saga.Step{{Participant: "stock", Action: "ReserveStock"}},
	})
	kittest.Must(t, errors.Join(err, s.CreateTopic(t.Context(), "outbox.event.stock")))
	kittest.Must(t, outbox.Runner{}.Run(t.Context(), s.DB, func(tx *sql.Tx) error {
		_, err := checkout.Start(t.Context(), tx, "42", nil)
		return err
	}))
	s.consume(t, "checkout", inbox.Config{Name: "checkout", Handler: checkout.HandleReply})
	for _, block := range codeBlocks(t, "sql") {
		kittest.Must(t, s.ExecMany(t.Context(), block))
	}
	kittest.Equal(t, s.receive(t, "invoice", inbox.Duplicate).Type, "InvoiceIssued")
	s.awaitSaga(t, "checkout", saga.Completed)
}

func (s system) testManualProgram(t *testing.T) {
	t.Parallel()
	program := exec.Command(buildManualProgram(t, 0))
	program.Env = append(s.environment(t), "LISTEN=127.0.0.1:0")
	program.Stderr = t.Output()
	stdout, err := program.StdoutPipe()
	kittest.Must(t, err)
	sandbox.RunProcess(t, program)
	var address string
	_, err = fmt.Fscanf(stdout, "listening on %s\n", &address)
	kittest.Must(t, err)

	for _, key := range []string{"1", "1", "2"} {
		request, err := http.NewRequest(http.MethodPost, "http://"+address+"/purchases", strings.NewReader(`{"cents": 99}`))
		kittest.Must(t, err)
		request.Header.Set("Idempotency-Key", key)
		request.Header.Set("Traceparent", "00-e-f-01")
		response, err := http.DefaultClient.Do(request)
		kittest.Must(t, err)
		body, err := io.ReadAll(response.Body)
		kittest.Must(t, errors.Join(err, response.Body.Close()))
		kittest.Equal(t, string(body), "purchase "+key+"\n")
	}
	kittest.Await(t, "1:99 2:99", func() string {
		return kittest.Query(t, s.DB, "SELECT CONCAT(purchase_id, ':', cents) FROM receipts ORDER BY 1")
	})
	const traces = "SELECT headers->>'$.traceparent' FROM outbox_events WHERE aggregate_type = 'purchase'"
	kittest.Equal(t, kittest.Query(t, s.DB, traces), "00-e-f-01 00-e-f-01")
}

func (s system) testManualSaga(t *testing.T) {
	t.Parallel()
	binary := buildManualProgram(t, 1)
	runs := regexp.MustCompile(`\./shop (\S+) (\d+) +# (.*\n)`).
		FindAllStringSubmatch(strings.Join(codeBlocks(t, "sh"), ""), -1)
	kittest.Equal(t, len(runs), 2)
	for _, run := range runs {
		program := exec.CommandContext(t.Context(), binary, run[1], run[2])
		program.Env, program.Stderr = s.environment(t), t.Output()
		output, err := program.Output()
		kittest.Must(t, err)
		kittest.Equal(t, string(output), run[3])
	}
	const books = `SELECT booking FROM seats UNION ALL SELECT CAST(SUM(cents) AS CHAR) FROM charges
		UNION ALL SELECT GROUP_CONCAT(state ORDER BY id) FROM bookings`
	kittest.Equal(t, kittest.Query(t, s.DB, books), "ann-1 900 COMPLETED,COMPENSATED")
}

func (s system) environment(t *testing.T) []string {
	return append(os.Environ(), "KAFKA="+s.kafka.Addrs()[0], "MYSQL_DSN="+sandbox.SharedMySQL(t).RootDSN(s.Database()))
}

// buildManualProgram runs the manual's build commands on its nth program, outside the checkout.
func buildManualProgram(t *testing.T, n int) string {
	dir := t.TempDir()
	kittest.Must(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(codeBlocks(t, "go")[n]), 0o600))
	checkout, err := filepath.Abs("..")
	kittest.Must(t, err)
	scripts := codeBlocks(t, "sh")
	script := scripts[slices.IndexFunc(scripts, func(s string) bool { return strings.Contains(s, "go mod init") })]
	// With the checkout's checksums the build need not ask the checksum database.
	build := exec.CommandContext(t.Context(), "sh", "-ec", `cp "$CHECKOUT/go.sum" .; `+script)
	build.Dir, build.Env = dir, append(os.Environ(), "CHECKOUT="+checkout)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return filepath.Join(dir, "shop")
}
