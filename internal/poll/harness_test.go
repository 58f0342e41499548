package poll

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// Parts of table definitions.
const (
	plain  = "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, k VARCHAR(20), body LONGTEXT"
	status = ", status ENUM('PENDING', 'PROCESSING', 'PUBLISHED', 'FAILED') NOT NULL DEFAULT 'PENDING', KEY (status, id)"
	leased = plain + status + ", locked_by VARCHAR(128), locked_until DATETIME(6), attempts INT DEFAULT 0"
)

// fixture is a table called outbox, whose record key is column k in lower case.
type fixture struct {
	*testing.T

	ctx      context.Context
	db       *sql.DB
	o        Options
	settings Settings

	moveInterval time.Duration // 0 for the usual one
}

func newFixture(t *testing.T, m *sandbox.MySQL, columns string) *fixture {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	name := catalog.TableName{Schema: m.NewDatabase(t), Name: "outbox"}
	f := &fixture{T: t, ctx: ctx, db: m.DB(t, name.Schema)}
	f.exec("CREATE TABLE outbox (" + columns + ")")
	root, err := mysql.ParseDSN(m.RootDSN(""))
	f.must(err)
	password := func(context.Context) (string, error) { return root.Passwd, nil }
	f.settings.Rules = []router.Rule{
		{Table: name.String(), Preset: "none", Topic: "t", Key: "{k|lower}", Value: "{body}", NullKey: "allow"},
	}
	f.o = Options{
		Name:     "test",
		Primary:  primary.Finder{Login: mysqlconn.Login{User: root.User, Password: password}, Addresses: []string{m.Addr()}},
		Routes:   router.Options{Rules: f.settings.Rules},
		Marking:  outbox.Rules{{Table: name, Policy: outbox.Policy{Action: outbox.Mark}}},
		Settings: func(catalog.TableName, bool) Settings { return f.settings },
		Interval: 10 * time.Millisecond, Lease: time.Hour, RowLimit: 16 << 20, Memory: 1 << 20,
		Marked: afterpublish.NewMetrics(nil), Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	return f
}

// onEachServer runs a test with and without SKIP LOCKED, and on MariaDB.
func onEachServer(t *testing.T, test func(*testing.T, *sandbox.MySQL)) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{sandbox.MySQLNoBinlog, sandbox.MySQL57, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			test(t, flavor.Shared(t))
		})
	}
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) until(ok func() bool) {
	f.Helper()
	f.must(sandbox.Poll(f.ctx, func() (bool, error) { return ok(), nil }))
}

func (f *fixture) exec(statement string) {
	f.Helper()
	_, err := f.db.ExecContext(f.ctx, statement)
	f.must(err)
}

// begin runs a statement in a transaction that stays open.
func (f *fixture) begin(statement string) *sql.Tx {
	f.Helper()
	tx, err := f.db.BeginTx(f.ctx, nil)
	f.must(err)
	_, err = tx.Exec(statement)
	f.must(err)
	return tx
}

func insertion(keys ...string) string {
	return "INSERT INTO outbox (k, body) VALUES ('" + strings.Join(keys, "', 'x'), ('") + "', 'x')"
}

func (f *fixture) value(expression string) string {
	f.Helper()
	var v sql.NullString
	f.must(f.db.QueryRowContext(f.ctx, "SELECT "+expression+" FROM outbox").Scan(&v))
	return v.String
}

func (f *fixture) equal(got any, want string) {
	f.Helper()
	if fmt.Sprint(got) != want {
		f.Fatalf("got %v, want %s", got, want)
	}
}

// start returns a running Poller and the function that stops it.
func (f *fixture) start() (*Poller, func()) {
	p, err := New(f.o, Hooks{Allowed: func() bool { return true }, Failed: func([]byte) {}}, nil)
	f.must(err)
	p.moveInterval = cmp.Or(f.moveInterval, p.moveInterval)
	ctx, cancel := context.WithCancel(f.ctx)
	var wg sync.WaitGroup
	wg.Go(func() { p.Run(ctx) })
	f.Cleanup(wg.Wait)
	return p, func() {
		cancel()
		wg.Wait()
	}
}

// claim returns all that can be claimed now.
func (f *fixture) claim(p *Poller) (all []Row) {
	f.Helper()
	for began := time.Now(); ; {
		rows, err := p.Next(f.ctx)
		f.must(err)
		all = append(all, rows...)
		if t := p.tables[0]; len(rows) == 0 && t.started.After(began) && len(t.queue) == 0 &&
			!t.queueShortened && !t.hasMore {
			return all
		}
	}
}

func (f *fixture) settle(p *Poller, rows []Row) {
	f.Helper()
	for _, row := range rows {
		p.Settle(row.Claim, "")
	}
	f.must(p.Drain(f.ctx))
}

// publishes claims and marks rows, which must have the given primary keys.
func (f *fixture) publishes(p *Poller, want string) {
	f.Helper()
	rows := f.claim(p)
	var ids []string
	for _, row := range rows {
		ids = append(ids, strings.SplitN(string(row.Claim.Position), ":", 3)[2])
	}
	f.equal(strings.Join(ids, " "), want)
	f.settle(p, rows)
}
