package e2e_test

import (
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	migrationCount = flag.Int("migrations", 60, "number of migrations in TestRandomMigrations")
	migrationSeed  = flag.Uint64("migration-seed", 1, "seed of TestRandomMigrations")
)

// Random migrations run while rows flow and the relay is running, paused, stopped or killed. It must never halt or ask
// the server again, and every record must equal what SELECT returned in the inserting transaction.
func TestRandomMigrations(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, nil)
	s := site(t, e2e.SiteOptions{SaveInterval: 50 * time.Millisecond, Rules: `  - {table: <database>.o, preset: none, ` +
		`topic: "` + topic + `", key: "{id}", value: "{id} {a} {b} {c} {d} {e}"}` + "\n"})
	g := &migrator{Rand: rand.New(rand.NewPCG(*migrationSeed, 0)), t: t, site: s, other: m.NewDatabase(t)}
	g.elsewhere = m.DB(t, g.other)
	migrate(t, s, g.create("o"), g.create(g.other+".o"), "GRANT SELECT ON o TO "+s.Database())
	first, err := s.Executed(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	s.First = first.String()
	relays := []*e2e.Relay{start(t, s, e2e.RelayOptions{})}
	g.write()
	waitWithoutHalt(t, s, relays[0])
	stopWriting := g.keepWriting()
	defer stopWriting()

	for done, phase := 0, 0; done < *migrationCount && !t.Failed(); phase++ {
		r, state := relays[len(relays)-1], []string{"running", "paused", "stopped", "killed"}[phase%4]
		switch state {
		case "paused":
			control(t, r, "/pause")
		case "stopped":
			stop(t, r)
		}
		for n := min(1+g.IntN(20), *migrationCount-done); n > 0; n, done = n-1, done+1 {
			g.migrateOnce()
			g.write()
		}
		switch state {
		case "paused":
			control(t, r, "/resume")
		case "stopped", "killed":
			r.Kill()
			r = start(t, s, e2e.RelayOptions{})
			relays = append(relays, r)
		}
		waitWithoutHalt(t, s, r)
	}
	stopWriting()
	waitWithoutHalt(t, s, relays[len(relays)-1])

	lookups := 0
	for _, r := range relays {
		lookups += strings.Count(r.Log(), "read column names from information_schema")
	}
	if lookups != 1 {
		t.Errorf("%d lookups, want only that of the first start", lookups)
	}
	if diff := cmp.Diff(g.selected, distinctValues(t, k, topic)); diff != "" {
		t.Errorf("seed %d (-selected +published):\n%s", *migrationSeed, diff)
	}
	t.Logf("%d migrations, %d rows, %d starts", *migrationCount, len(g.selected), len(relays))
}

// distinctValues returns a topic's values in order, without exact repeats.
func distinctValues(t *testing.T, k *sandbox.Kafka, topic string) []string {
	t.Helper()
	var values []string
	seen := map[string]bool{}
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	err := relaytest.Consume(testContext(t), o, func(m relaytest.Message) error {
		if v := string(m.Value); !seen[v] {
			seen[v], values = true, append(values, v)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return values
}

// migrator changes the table o at random. The rule's columns a to e always exist, and each column has its own default
// value, so a shift changes the record.
type migrator struct {
	*rand.Rand
	t         *testing.T
	site      *e2e.Site
	other     string // a database with an unwatched table o
	elsewhere *sql.DB
	serial    int
	ghost     bool // the copy _o_new exists

	mu       sync.Mutex // held by a writer, and while o does not exist
	selected []string
}

func (g *migrator) pick(from ...string) string { return from[g.IntN(len(from))] }

// definition favors a few types, because a table map cannot tell equal types apart.
func (g *migrator) definition() string {
	g.serial++
	return strings.ReplaceAll(g.pick(
		"INT DEFAULT -#", "INT DEFAULT #", "VARCHAR(20) DEFAULT 'é#'", "VARCHAR(20) DEFAULT 'v#'",
		"ENUM('x', 'e#') DEFAULT 'e#'", "ENUM('e#', 'x') DEFAULT 'e#'", g.pick(
			"BIGINT UNSIGNED NOT NULL DEFAULT #", "DECIMAL(9,2) DEFAULT #.5", "CHAR(9) CHARSET latin1 DEFAULT 'ü#'",
			"SET('p', 's#', 'q') DEFAULT 's#,q'", "DATETIME(6) DEFAULT '2020-01-02 03:04:05.#'", "INT AS (id + #) STORED"),
	), "#", fmt.Sprint(g.serial)) + g.pick("", "", " COMMENT 'FIRST, DROP a'", " /* FIRST */", " /*!99999 FIRST */")
}

func (g *migrator) create(table string) string {
	columns := []string{"id INT PRIMARY KEY"}
	for _, i := range g.Perm(5) {
		columns = append(columns, "abcde"[i:i+1]+" "+g.definition())
	}
	return "CREATE TABLE " + g.pick("", "IF NOT EXISTS ") + table + " (" + strings.Join(columns, ", ") + ")"
}

func (g *migrator) migrateOnce() {
	switch n := g.IntN(20); {
	case n == 0:
		g.mu.Lock()
		defer g.mu.Unlock()
		migrate(g.t, g.site, "DROP TABLE o", g.create("o"))
	case n <= 2 && g.ghost:
		migrate(g.t, g.site, "RENAME TABLE o TO _o_old, _o_new TO o", "DROP TABLE _o_old")
		g.ghost = false
	case n <= 2:
		migrate(g.t, g.site, g.pick("CREATE TABLE _o_new LIKE o", g.create("_o_new")))
		g.alter(g.site.DB, g.site.Database(), "_o_new")
		g.ghost = true
	case n <= 4:
		g.alter(g.elsewhere, g.other, "o")
	default:
		g.alter(g.site.DB, g.site.Database(), "o")
	}
}

// alter tries random statements until the server accepts one.
func (g *migrator) alter(db *sql.DB, schema, table string) {
	var list string
	err := db.QueryRow(`SELECT GROUP_CONCAT(COLUMN_NAME ORDER BY ORDINAL_POSITION) FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME <> 'id'`, schema, table).Scan(&list)
	if err != nil {
		g.t.Fatal(err)
	}
	for range 100 {
		var clauses []string
		for range 1 + g.IntN(3) {
			clauses = append(clauses, g.clauses(strings.Split(list, ","))...)
		}
		g.Shuffle(len(clauses), func(i, k int) { clauses[i], clauses[k] = clauses[k], clauses[i] })
		changes := strings.Join(clauses, ", ")
		if g.IntN(10) == 0 {
			changes = g.pick(changes+" PARTITION BY KEY (id) PARTITIONS 2", changes+" REMOVE PARTITIONING",
				"ADD PARTITION PARTITIONS 1", "COALESCE PARTITION 1")
		}
		_, err = db.Exec("ALTER TABLE " + g.pick(table, "`"+schema+"`.`"+table+"`") + " " + changes)
		if err == nil {
			return
		}
	}
	g.t.Fatal(err)
}

func (g *migrator) clauses(columns []string) []string {
	x, y, extra := g.pick(columns...), g.pick(columns...), g.pick("x1", "x2", "x3", "x4")
	placed := func() string { return " " + g.definition() + g.pick("", " FIRST", " AFTER "+g.pick(columns...)) }
	switch g.IntN(9) {
	case 0, 1:
		if slices.Contains(columns, extra) {
			return []string{"DROP COLUMN " + extra}
		}
		return []string{"ADD COLUMN " + extra + placed()}
	case 2:
		return []string{"DROP " + x, "ADD " + x + placed()}
	case 3:
		return []string{"RENAME COLUMN " + x + " TO " + y, "RENAME COLUMN " + y + " TO " + x}
	case 4:
		return []string{"CHANGE " + x + " " + y + placed(), "CHANGE " + y + " " + x + placed()}
	case 5:
		return []string{"RENAME COLUMN " + x + " TO " + extra, "ADD " + x + placed()}
	case 6:
		return []string{"MODIFY " + x + placed()}
	}
	return []string{g.pick("ADD INDEX "+extra+" ("+x+")", "ADD INDEX "+extra+" ((id + 1))", "DROP INDEX "+extra,
		"COMMENT 'DROP a'", "CONVERT TO CHARSET "+g.pick("latin1", "utf8mb4"),
		"ALTER "+x+" SET "+g.pick("VISIBLE", "INVISIBLE"))}
}

func (g *migrator) keepWriting() (stop func()) {
	done := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(10 * time.Millisecond):
				g.write()
			}
		}
	})
	return sync.OnceFunc(func() { close(done); writer.Wait() })
}

func (g *migrator) write() {
	const deadlock = 1213
	g.mu.Lock()
	defer g.mu.Unlock()
	if row, err := g.insertAndSelect(len(g.selected)); err == nil {
		g.selected = append(g.selected, row)
	} else if !errors.Is(err, &mysql.MySQLError{Number: deadlock}) {
		g.t.Error(err)
	}
}

// insertAndSelect also deletes the row, so that any change of type is valid.
func (g *migrator) insertAndSelect(id int) (row string, err error) {
	tx, err := g.site.DB.Begin()
	if err != nil {
		return "", err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.Exec(fmt.Sprintf("INSERT INTO o (id) VALUES (%d)", id)); err != nil {
		return "", err
	}
	var v [6]string
	if err := tx.QueryRow("SELECT id, a, b, c, d, e FROM o").Scan(&v[0], &v[1], &v[2], &v[3], &v[4], &v[5]); err != nil {
		return "", err
	}
	if _, err := tx.Exec("DELETE FROM o"); err != nil {
		return "", err
	}
	return strings.Join(v[:], " "), tx.Commit()
}
