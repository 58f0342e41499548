package kit_test

import (
	"database/sql"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

func goTest(t *testing.T, dir string, env []string, args ...string) {
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"test", "-count=1", "-vet=off"}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}

// The recipes are a module of their own, so that this one does not depend on their libraries.
//
//tier:long
func TestRecipes(t *testing.T) {
	t.Parallel()
	// Go may update a copy of its files, as it must whenever this module's requirements change.
	dir := t.TempDir()
	files := map[string][]string{"go.mod": {"recipes/go.mod"}, "go.sum": {"recipes/go.sum", "../go.sum"}}
	for name, sources := range files {
		var text []byte
		for _, source := range sources {
			part, err := os.ReadFile(source)
			kittest.Must(t, err)
			text = append(text, part...)
		}
		kittest.Must(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	goTest(t, "recipes", []string{"TEST_MYSQL_DSN=" + sandbox.SharedMySQL(t).RootDSN("")},
		"-mod=mod", "-modfile="+filepath.Join(dir, "go.mod"), "./...")
}

// TestOnOtherServers repeats the tests of the four packages.
//
//tier:slow
func TestOnOtherServers(t *testing.T) {
	brokers := "TEST_KAFKA_BROKERS=" + strings.Join(sandbox.SharedKafka(t).Addrs(), ",")
	for _, flavor := range []sandbox.Flavor{"8.4", sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			goTest(t, ".", []string{brokers, kittest.FlavorVariable + "=" + string(flavor)},
				"-p=1", "-parallel=4", "./outbox", "./inbox", "./idempotency", "./saga")
		})
	}
}

//tier:slow
func TestMySQL57LacksOnlySagaDeadlines(t *testing.T) {
	server := sandbox.MySQL57.Shared(t)
	db := server.DB(t, server.NewDatabase(t))
	kittest.Must(t, errors.Join(outbox.CreateTables(t.Context(), db), saga.CreateTables(t.Context(), db)))
	o, err := saga.New(saga.Config{Name: "s", DB: db, ReplyTo: "r", Steps: []saga.Step{{Participant: "p", Action: "A"}}})
	kittest.Must(t, err)
	kittest.Must(t, outbox.Runner{}.Run(t.Context(), db, func(tx *sql.Tx) error {
		_, err := o.Start(t.Context(), tx, "1", nil)
		return err
	}))
	kittest.Must(t, o.Retry(t.Context(), "1"))
	_, err = o.Recover(t.Context())
	kittest.Refused(t, err, "deadlines need SKIP LOCKED, which MySQL 5.7 lacks")
	goTest(t, ".", []string{kittest.FlavorVariable + "=" + string(sandbox.MySQL57)},
		"-p=1", "-parallel=4", "./outbox", "./inbox", "./idempotency")
}
