package poll

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/binlog/value"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

const randomKey = "id CHAR(36) CHARACTER SET ascii PRIMARY KEY, k VARCHAR(20), body TEXT, created_at DATETIME(6)"

// insertShuffled inserts up to a million rows of one key under random ids. Their bodies and times count from 0.
func (f *fixture) insertShuffled(rows int) {
	f.Helper()
	f.exec(fmt.Sprintf("INSERT INTO outbox (id, k, body, created_at) "+
		"WITH RECURSIVE s AS (SELECT 0 AS i UNION ALL SELECT i + 1 FROM s WHERE i < 999) "+
		"SELECT LEFT(SHA2(n, 256), 36), 'a', n, IF(n = 0, NULL, TIMESTAMPADD(MICROSECOND, n, '2024-01-01')) "+
		"FROM (SELECT a.i * 1000 + b.i AS n FROM s a, s b WHERE a.i * 1000 < %d) numbers WHERE n < %[1]d ORDER BY n", rows))
}

// bodies publishes rows until it has n of them, and returns their bodies as numbers.
func (f *fixture) bodies(p *Poller, n int) (bodies []int) {
	f.Helper()
	for len(bodies) < n {
		rows, err := p.Next(f.ctx)
		f.must(err)
		for _, row := range rows {
			text, err := value.Append(nil, &row.Row.Table.Columns[2], row.Row.Cells[2].Raw)
			f.must(err)
			body, err := strconv.Atoi(string(text))
			f.must(err)
			bodies = append(bodies, body)
		}
		f.settle(p, rows)
	}
	return bodies
}

func (f *fixture) counted(bodies []int, from, to int) {
	f.Helper()
	if len(bodies) != to-from || bodies[0] != from || !slices.IsSorted(bodies) || len(slices.Compact(bodies)) != to-from {
		f.Fatalf("got %d rows, beginning with %v; want %d to %d", len(bodies), bodies[:min(len(bodies), 20)], from, to-1)
	}
}

func TestARandomKeyDoesNotShuffleTheRows(t *testing.T) {
	t.Parallel()
	for more, wantsIndex := range map[string]string{
		", seq INT AUTO_INCREMENT UNIQUE": "(`status`, `seq`, `id`)",
		"":                                "(`status`, `created_at`, `id`)",
		", KEY (status, created_at)":      "",
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), randomKey+status+more)
		f.insertShuffled(40)
		f.equal(f.finding("order").What, "")
		if got := fmt.Sprint(f.finding("index").Steps); !strings.Contains(got, wantsIndex) ||
			wantsIndex == "" && got != "[]" {
			t.Errorf("%q: check advises %s", more, got)
		}

		p, _ := f.start()
		f.counted(f.bodies(p, 40), 0, 40)
	}
}

// smallPages lets a Poller list 100 rows at a time.
func smallPages(p *Poller) *Poller {
	p.scanRows = 100
	return p
}

func TestABacklogWithoutAnIndexIsNotSortedForEachPage(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), randomKey+status)
	f.insertShuffled(5000)
	p, _ := f.start()

	f.counted(f.bodies(smallPages(p), 5000), 0, 5000)
	sorted, err := p.conn.Rows(f.ctx, statementTimeout, "SHOW SESSION STATUS LIKE 'Handler_read_next'")
	f.must(err)
	// Sorting the backlog for each of 50 pages would read 125,000 rows.
	if n, _ := strconv.Atoi(sorted[0][1]); n == 0 || n > 6*5000 {
		t.Errorf("the server has read %d rows to publish 5000", n)
	}
}

func TestRowsThatWereListedAheadKeepTheOrderOfTheirKey(t *testing.T) {
	t.Parallel()
	// The second query lists the rows 100 to 499, of which the first 100 are its page.
	begin := func(t *testing.T, more string) (*fixture, *Poller) {
		t.Parallel()
		f := newFixture(t, sandbox.SharedMySQL(t), randomKey+status+more)
		f.insertShuffled(600)
		p, _ := f.start()
		return f, smallPages(p)
	}

	t.Run("behind a delayed row", func(t *testing.T) {
		f, p := begin(t, ", available_at TIMESTAMP NULL")
		f.exec("UPDATE outbox SET k = 'b', available_at = IF(body = '150', NOW() + INTERVAL 1 DAY, NULL) " +
			"WHERE body IN ('150', '450')")
		bodies := f.bodies(p, 598)
		f.equal([]bool{slices.IsSorted(bodies), slices.Contains(bodies, 450)}, "[true false]")
	})
	t.Run("behind a locked row", func(t *testing.T) {
		f, p := begin(t, "")
		f.counted(f.bodies(p, 250)[:250], 0, 250)
		tx := f.begin("SELECT 1 FROM outbox WHERE id = LEFT(SHA2(350, 256), 36) FOR UPDATE")
		defer tx.Rollback()
		f.settle(p, f.claim(p))
		f.equal(f.value("MAX(IF(status = 'PUBLISHED', body + 0, 0))"), "349")
	})
	t.Run("behind the rows of a topic that was stalled", func(t *testing.T) {
		f, p := begin(t, "")
		f.exec("UPDATE outbox SET k = 'b' WHERE body IN ('150', '450')")
		p.Avoid(func(r *router.Record) bool { return string(r.Key) == "b" })
		f.bodies(p, 250)
		p.Avoid(nil)
		f.equal(f.bodies(p, 1)[0], "150")
	})
}
