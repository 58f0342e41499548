package binlog

import (
	"log/slog"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/internal/mysql/servercheck"
)

// newLoggingReader returns a Reader that is not connected, and its log.
func newLoggingReader(t *testing.T) (*Reader, *strings.Builder) {
	t.Helper()
	log := new(strings.Builder)
	r, err := newReader(Options{
		Start: new(gtid.Set), SpoolDir: "/var/lib/relay", Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r, log
}

func TestAFullSpoolDiskNamesItsDirectoryAndTheStandby(t *testing.T) {
	t.Parallel()
	r, _ := newLoggingReader(t)
	steps := r.spoolDiskHalt(rowbuf.ErrSpoolDisk).Advice()

	// The first step must make sense to an operator who has not set limits.spool_dir.
	if first := steps[0].Text; !strings.Contains(first, "/var/lib/relay") || strings.Contains(first, "spool_dir") {
		t.Errorf("the first step is %q", first)
	}
	if !strings.Contains(steps.Line(), "standby") {
		t.Errorf("no step mentions the standby: %s", steps.Line())
	}
	if safe := steps.WithoutRestarts(); len(safe) != 1 {
		t.Errorf("only the first step leaves the relay running, but these claim to: %s", safe.Line())
	}
}

func TestMinimalRowMetadataIsNotLoggedLikeAFault(t *testing.T) {
	t.Parallel()
	r, log := newLoggingReader(t)
	r.dump.server = &Server{}
	r.dump.server.RowMetadata = "MINIMAL"

	r.columns.connected()
	if text := log.String(); !strings.Contains(text, "is normal") || strings.Contains(text, "no column names") {
		t.Errorf("the log says: %s", text)
	}
}

func TestAWarningIsLoggedWithoutItsSteps(t *testing.T) {
	t.Parallel()
	r, log := newLoggingReader(t)
	r.health.publish(new(Server), new(servercheck.Report), servercheck.Finding{
		Name: servercheck.Format, Severity: servercheck.Warning, Detail: "the cause", Remedy: "the step",
	})

	text := log.String()
	if !strings.Contains(text, "the cause") || strings.Contains(text, "the step") ||
		!strings.Contains(text, "outbox-relay status") {
		t.Errorf("the log says: %s", text)
	}
}
