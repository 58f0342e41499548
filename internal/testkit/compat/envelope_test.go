package compat

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// Since 0.4.0 a checkpoint's envelope has the history of the rules, updated rows, and the ids of a possible loss. They
// have no format version, so a build that cannot read them would drop them without an error.
func TestTheEnvelopeSurvivesAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirectionAndStore(t, fourth, testEnvelope)
}

func testEnvelope(t *testing.T, from, to *build, store string) {
	s := newMarkingSite(t, "binlog")
	reported := s.fillEnvelope(from, store)
	before := s.loadCheckpoint(store)

	address, stop := s.start(to, append([]string{store}, auditOn...)...)
	st := s.awaitStatus(address, "the takeover", func(status status.Status) bool {
		return status.Ready && len(status.UpdatedRows) > 0 && len(status.PossibleLosses) > 0
	})
	kittest.Equal(t, st.UpdatedRows[0].ID, reported.UpdatedRows[0].ID)
	kittest.Equal(t, st.PossibleLosses[0].ID, reported.PossibleLosses[0].ID)
	stop()

	after := s.loadCheckpoint(store)
	if after.Instance == before.Instance {
		t.Fatalf("%s has not saved the checkpoint", to.name)
	}
	wantSame(t, "the updated rows", after.Updated, before.Updated)
	wantSame(t, "the ids of the loss", after.Losses.RowsByID(), before.Losses.RowsByID())

	// The presets of the two builds differ, so the second build ends the last period and opens one of its own.
	kept := rulehistory.Decode(after.RuleHistory).Periods
	if len(kept) != 3 {
		t.Fatalf("the history has the periods %+v", kept)
	}
	kept[1].End = nil
	wantSame(t, "the earlier rules", kept[:2], periods(t, before))

	// Row 1 is in the topic of the earlier rule. Only the history says so.
	run(t, s.dir, to.binary, "verify", "--where=id = 1", store)
	address, stop = s.start(to, store)
	defer stop()
	s.awaitStatus(address, "readiness", func(status status.Status) bool { return status.Ready })
	run(t, s.dir, to.binary, "replay", "--updated", "--yes", store, "--set=http.address="+address)
	s.wantRecords("a=2 a=2")
}

// The history is a string to the checkpoint, so TestCheckpointVersions does not show that it can still be read.
func TestAStoredRuleHistoryOpensWhole(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("testdata/checkpoint-v8-history.json")
	must(t, err)
	c, err := checkpoint.Unmarshal(stored, "orders")
	must(t, err)
	var want struct {
		Rules   json.RawMessage
		Periods []struct{ End json.RawMessage }
		Starts  json.RawMessage
	}
	must(t, json.Unmarshal(unpackHistory(t, c), &want))

	got := periods(t, c)
	wantSame(t, "the rules", append(got[0].Rules, got[1].Rules...), want.Rules)
	wantSame(t, "the time of the change", got[0].End, want.Periods[0].End)
	wantSame(t, "the starts", rulehistory.Decode(c.RuleHistory).Starts, want.Starts)
}

func TestUpdatedRowsAreReportedAsBefore(t *testing.T) {
	t.Parallel()
	wantKept(t, since(t, fourth), 15, func(b *build, facts surface) {
		s := newMarkingSite(t, "binlog")
		s.insert(`('a', 'Placed', '1')`)
		address, stop := s.start(b)
		defer stop()
		s.awaitMarked()
		s.sql("UPDATE outbox SET id = 7")
		s.awaitStatus(address, "the updated row", func(status status.Status) bool { return len(status.UpdatedRows) == 1 })
		_, body := request(t, "GET", address, "/status")
		shown := run(t, s.dir, b.binary, "checkpoint", "show", "--json")
		for from, text := range map[string]string{"/status": body, "checkpoint show": shown} {
			var fields map[string]json.RawMessage
			must(t, json.Unmarshal([]byte(text), &fields))
			addJSON(t, facts, from, string(fields["updated_rows"]))
		}
		_, metrics := request(t, "GET", address, "/metrics")
		for line := range strings.Lines(metrics) {
			if strings.Contains(line, "outbox_relay_updated") || strings.Contains(line, "outbox_relay_unpublished") {
				addMetrics(facts, line)
			}
		}
	})
}

// fillEnvelope lets b publish row 1 under an earlier rule, and row 2 under the site's. Row 2 is then updated, and row 3
// never reaches the binlog. It returns b's last status.
func (s *site) fillEnvelope(b *build, sets ...string) status.Status {
	s.t.Helper()
	sets = append(sets, auditOn...)
	earlier := "--set=tables.0.topic=" + sandbox.SharedKafka(s.t).NewTopic(s.t, 1, nil)
	address, stop := s.start(b, append([]string{earlier}, sets...)...)
	s.awaitAudited(address, 0)
	s.insert(`('a', 'Placed', '1')`)
	s.awaitMarked()
	s.awaitAuditedToNow(address, 1)
	stop()

	address, stop = s.start(b, sets...)
	defer stop()
	s.awaitAudited(address, 1)
	s.insert(`('a', 'Placed', '2')`)
	s.awaitMarked()
	s.awaitAuditedToNow(address, 2)
	s.sql("UPDATE outbox SET status = 'PENDING' WHERE id = 2")
	s.insertUnlogged()
	return s.awaitStatus(address, "the updated row and the loss", func(status status.Status) bool {
		return len(status.UpdatedRows) > 0 && len(status.PossibleLosses) > 0
	})
}

// loadCheckpoint reads the checkpoint of a stopped relay. store is a --set flag.
func (s *site) loadCheckpoint(store string) *checkpoint.Checkpoint {
	s.t.Helper()
	cfg, err := config.Load(config.Options{
		File: filepath.Join(s.dir, "outbox-relay.yaml"),
		Sets: []string{strings.TrimPrefix(store, "--set="), "checkpoint.path=" + s.dir + "/outbox-relay.checkpoint"},
	})
	must(s.t, err)
	opened, err := setup.OpenStore(cfg, slog.New(slog.DiscardHandler))
	must(s.t, err)
	defer opened.Close()
	c, err := opened.Load(s.t.Context())
	must(s.t, err)
	return c
}

// unpackHistory returns the JSON of a checkpoint's rule history, without the help of package rulehistory.
func unpackHistory(t *testing.T, c *checkpoint.Checkpoint) []byte {
	t.Helper()
	packed, err := base64.StdEncoding.DecodeString(c.RuleHistory)
	must(t, err)
	reader, err := zlib.NewReader(bytes.NewReader(packed))
	must(t, err)
	text, err := io.ReadAll(reader)
	must(t, err)
	return text
}

// periods returns the two periods that fillEnvelope has made.
func periods(t *testing.T, c *checkpoint.Checkpoint) []rulehistory.Period {
	t.Helper()
	h := rulehistory.Decode(c.RuleHistory)
	if h == nil || len(h.Periods) != 2 {
		t.Fatalf("the history is %+v, want two periods", h)
	}
	return h.Periods
}

// wantSame compares two values by their JSON. It also fails if they are empty.
func wantSame(t *testing.T, what string, got, want any) {
	t.Helper()
	tree := func(value any) (tree any) {
		text, err := json.Marshal(value)
		must(t, err)
		must(t, json.Unmarshal(text, &tree))
		return tree
	}
	if got, want := tree(got), tree(want); want == nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
