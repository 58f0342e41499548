package lab

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/outbox"
)

// The scenario writes two scans of one parcel, and the first is the poison row. Both have the same key in Kafka, so
// once the second scan has been applied, the relay has passed the first.
const (
	scannerOutbox = "shop_inventory.outbox_events"
	photoParcel   = "parcel-7f"
	photoScans    = "effects WHERE order_id = '" + photoParcel + "'"
)

var halts = []Scenario{
	{"poison-row", "A poison row halts the relay", []Step{
		step("A scanner writes an event with a photo of 3 MB, which is too large for Kafka. The relay halts at that row.",
			writePhotoScan, eventually(halted(true)), records(0)),
		step("The API still takes an order, but its event waits. The relay's status page says why, and what to do.",
			place(good), rows(3, "events"), halted(true), records(0)),
		step("An operator removes the photo from the row. The relay stays halted, because the binlog still has the photo.",
			removePhoto, halted(true)),
		step("The operator runs the fix command from the status page. Run it in your terminal, or let this step do so.",
			resolveHalt("fix"),
			eventually(halted(false), rows(1, "new_orders WHERE status = 'CONFIRMED'"), offsetsCommitted),
			rows(2, photoScans)),
		step("Nothing was lost. The corrected event and the order's events were each applied once.",
			endsAs(shipped), rows(10, "events"), rows(10, "processed"), eventually(noProblems)),
	}},
}

// relayProblem is an entry of the list that a relay serves at /status, and shows on its status page.
type relayProblem struct {
	Code, What string
	Steps      []struct{ Kind, Command string }
}

func (s *System) relayProblems(ctx context.Context, role shop.Role) ([]relayProblem, error) {
	page, _ := s.RelayPage(role)
	got, err := s.request(ctx, http.MethodGet, page+"status", "", nil)
	var status struct{ Problems []relayProblem }
	err = cmp.Or(err, expect("status of GET /status", got.status, http.StatusOK), json.Unmarshal(got.body, &status))
	return status.Problems, err
}

func (s *System) poisonHalt(ctx context.Context, role shop.Role) (_ relayProblem, halted bool, _ error) {
	problems, err := s.relayProblems(ctx, role)
	if i := slices.IndexFunc(problems, func(p relayProblem) bool { return p.Code == "poison_row" }); i >= 0 {
		return problems[i], true, nil
	}
	return relayProblem{}, false, err
}

func halted(want bool) action {
	return func(ctx context.Context, r *Run) error {
		_, got, err := r.poisonHalt(ctx, relay)
		return cmp.Or(err, expect("the relay is halted", got, want))
	}
}

func noProblems(ctx context.Context, r *Run) error {
	problems, err := r.relayProblems(ctx, relay)
	if len(problems) > 0 {
		return errors.New("the relay reports: " + problems[0].What)
	}
	return err
}

func writePhotoScan(ctx context.Context, r *Run) error {
	scan := func(name, photo string) outbox.Event {
		return outbox.Event{
			AggregateType: string(shop.Shipping), AggregateID: photoParcel, Type: "ParcelScanned",
			Payload: map[string]string{"id": photoParcel, "photo": photo}, IdempotencyKey: r.key + "-" + name,
		}
	}
	photo := make([]byte, 3<<20*3/4) // Base64 adds a third
	_, _ = rand.Read(photo)          // so that compression cannot make the record fit

	// By default the kit refuses such an event before it can halt the relay.
	writer := outbox.Writer{Source: string(shop.Inventory), Table: scannerOutbox, MaxBytes: 4 << 20}
	return outbox.Runner{}.Run(ctx, r.db, func(tx *sql.Tx) error {
		return writer.Insert(ctx, tx, scan("photo", base64.StdEncoding.EncodeToString(photo)), scan("plain", ""))
	})
}

func removePhoto(ctx context.Context, r *Run) error {
	statement := fmt.Sprintf("UPDATE %s SET payload = JSON_REMOVE(payload, '$.photo') WHERE idempotency_key = '%s-photo'",
		scannerOutbox, r.key)
	r.transcribe("mysql> " + statement + ";\n")
	return r.mysql.Exec(ctx, statement)
}

// resolveHalt runs the first `outbox-relay fix` command that the status page offers in a step of the given kind. It
// does nothing unless the relay is halted, because a person may have run the command already.
func resolveHalt(kind string) action {
	return func(ctx context.Context, r *Run) error {
		halt, halted, err := r.poisonHalt(ctx, relay)
		if !halted {
			return err
		}
		for _, offered := range halt.Steps {
			if offered.Kind == kind && strings.HasPrefix(offered.Command, "outbox-relay fix ") {
				return r.shell(ctx, offered.Command+" --yes") // there is no terminal on which to confirm the plan
			}
		}
		return fmt.Errorf("the relay offers no command of the kind %q for: %s", kind, halt.What)
	}
}

// shell runs a command line as a person would, and adds it to the transcript.
func (r *Run) shell(ctx context.Context, line string) error {
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", "exec "+line)
	cmd.Env = []string{"PATH=" + r.Dir}
	output, err := cmd.CombinedOutput()
	r.transcribe("$ " + line + "\n" + string(output))
	if err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, output)
	}
	return nil
}

// discardPoison resolves the halt of a scenario that was left unfinished. It deletes the poison row first, because the
// next run waits until every row in the outboxes has been handled.
func discardPoison(ctx context.Context, r *Run) error {
	var scans int
	err := r.scan(ctx, "SELECT COUNT(*) FROM $("+scannerOutbox+") AND aggregate_id = '"+photoParcel+"'", &scans)
	if err != nil || scans == 0 {
		return err
	}
	return all(execute("DELETE FROM "+scannerOutbox+" WHERE idempotency_key = '"+r.key+"-photo'"),
		eventually(resolveHalt("give up"), some(photoScans)))(ctx, r)
}
