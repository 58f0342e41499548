package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// rowState is what the application means by a row.
type rowState string

const (
	rowPending   rowState = "pending"
	rowSent      rowState = "sent"      // by an earlier worker
	rowCancelled rowState = "cancelled" // never to be sent
	rowOdd       rowState = "odd"       // to be sent, but with another status or a zero time
)

// randomTable is an outbox table, and how its application writes it.
type randomTable struct {
	*rand.Rand
	name     string
	columns  []string
	triggers []string
	key      func(row int) string // assignments; empty for AUTO_INCREMENT

	status, sentAt string              // the columns' names, or empty
	statuses       map[rowState]string // literals
	sentTimes      map[rowState]string // of sentAt; absent where the application leaves it alone
	bornSent       bool                // the server itself can make a row look sent
	resists        bool                // a trigger undoes or refuses the relay's writes
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func newRandomTable(r *rand.Rand, name string) *randomTable {
	t := &randomTable{Rand: r, name: name, columns: []string{
		"n INT NOT NULL", "topic VARCHAR(99) NOT NULL", "aggregate_id VARCHAR(9) NOT NULL", "touched INT NOT NULL DEFAULT 0",
		"payload " + oneOf(r, "JSON", "TEXT", "BLOB", "VARCHAR(200) CHARACTER SET latin1") + " NOT NULL",
	}}
	t.chooseKey()
	if t.IntN(4) > 0 {
		t.chooseStatus()
	}
	if t.IntN(4) > 0 {
		t.chooseSentAt()
	}
	t.chooseOthers()
	t.Shuffle(len(t.columns), func(i, j int) { t.columns[i], t.columns[j] = t.columns[j], t.columns[i] })
	return t
}

func (t *randomTable) chooseKey() {
	const counted = " NOT NULL AUTO_INCREMENT PRIMARY KEY"
	key := oneOf(t.Rand, [][2]string{
		{"id BIGINT" + counted}, {"id BIGINT UNSIGNED" + counted}, {"id INT" + counted}, {"id INT ZEROFILL" + counted},
		{"id CHAR(32) PRIMARY KEY", "id = MD5(#)"},
		{"id VARCHAR(40) COLLATE utf8mb4_bin PRIMARY KEY, seq SERIAL", "id = CONCAT('é ''', MD5(#))"},
		{"id VARCHAR(40) CHARACTER SET latin1 PRIMARY KEY", "id = CONCAT('Ä', #)"},
		{"id BINARY(16) PRIMARY KEY", "id = UNHEX(MD5(#))"},
		{"id DECIMAL(22,2) PRIMARY KEY", "id = 18446744073709551616.5 + #"},
		{"id BIGINT PRIMARY KEY", "id = # - 4"},
		{"tenant SMALLINT, id INT, PRIMARY KEY (tenant, id)", "tenant = # % 2, id = #"},
		{"day DATETIME(3), id INT, PRIMARY KEY (day, id)", "day = '2026-01-01 00:00:00.5', id = #"},
		{"id INT", "id = #"},
	}...)
	t.columns = append(t.columns, key[0])
	t.key = func(row int) string { return strings.ReplaceAll(key[1], "#", fmt.Sprint(row)) }
}

func (t *randomTable) chooseStatus() {
	words := oneOf(t.Rand, [][4]string{
		{"'PENDING'", "'PUBLISHED'", "'CANCELLED'", "'RETRY'"}, {"'PENDING'", "'PUBLISHED'", "'CANCELLED'", "NULL"},
		{"'new'", "'sent'", "'skipped'", "'again'"}, {"'Init'", "'Done'", "'Expired'", "''"}, {"'N'", "'Y'", "'X'", "'R'"},
	}...)
	members := words[0] + ", " + words[1] + ", " + words[2] + oneOf(t.Rand, "", ", 'PROCESSING', 'FAILED'")
	if words[3] != "NULL" {
		members += ", " + words[3]
	}
	t.status = oneOf(t.Rand, "status", "status", "state", "deliveryStatus")
	kind := oneOf(t.Rand, "VARCHAR(12)", "CHAR(10)", "ENUM("+members+")") +
		oneOf(t.Rand, "", "", " COLLATE utf8mb4_bin", " CHARACTER SET latin1", " CHARACTER SET ascii COLLATE ascii_bin")
	switch t.IntN(10) {
	case 0:
		kind = "VARBINARY(12)"
	case 1:
		kind, words = "TINYINT", [4]string{"0", "2", "9", "1"}
	case 2:
		t.status, kind, words = "published", oneOf(t.Rand, "BOOLEAN", "BIT(1)"), [4]string{"0", "1", "", "NULL"}
	}
	if words[3] != "NULL" {
		kind += " NOT NULL"
	}
	initial := " DEFAULT " + words[0]
	t.columns = append(t.columns,
		t.status+" "+kind+oneOf(t.Rand, initial, initial, initial, initial, "", "", " DEFAULT "+words[1]))
	t.statuses = map[rowState]string{rowPending: words[0], rowSent: words[1], rowCancelled: words[2], rowOdd: words[3]}
	if t.IntN(2) == 0 {
		t.columns = append(t.columns, "KEY ("+t.status+")")
	}
}

func (t *randomTable) chooseSentAt() {
	t.sentAt = oneOf(t.Rand, "published_at", "published_at", "sent_at", "processedOnUtc")
	kind := oneOf(t.Rand, "DATETIME", "DATETIME(6)", "TIMESTAMP", "TIMESTAMP(3)")
	t.sentTimes = map[rowState]string{rowPending: "NULL", rowSent: "NOW() - INTERVAL 1 DAY", rowOdd: "NULL"}
	if t.status == "" {
		t.sentTimes[rowOdd] = map[bool]string{true: "'0001-01-01'", false: "'1970-01-01 23:00:00'"}[kind[0] == 'D']
	} else if t.IntN(4) == 0 {
		t.sentTimes[rowSent] = "NULL" // the column is younger than the row
	}
	now := "CURRENT_TIMESTAMP" + strings.TrimLeft(kind, "ADEIMPST")
	switch kind += " NULL"; t.IntN(12) {
	case 0:
		kind, t.sentTimes[rowPending] = kind+" DEFAULT "+now, "DEFAULT"
	case 1:
		kind += " ON UPDATE " + now
	case 2:
		kind, t.sentTimes[rowSent], t.sentTimes[rowOdd] = "BIGINT NULL", "1700000000000", "NULL"
	}
	t.bornSent = t.status == "" && strings.Contains(kind, now)
	t.columns = append(t.columns, t.sentAt+" "+kind)
}

func (t *randomTable) chooseOthers() {
	for _, choices := range [][]string{
		{
			"", "created_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)", "created_at DATETIME NULL",
			"created_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP",
			"occurredAt TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP", "created_at BIGINT NOT NULL DEFAULT 1700000000000",
		},
		{"", "updated_at DATETIME(6) NULL ON UPDATE CURRENT_TIMESTAMP(6)"},
		{"", "locked_by VARCHAR(64) NULL, locked_until DATETIME(6) NULL"},
		{"", "attempts INT NOT NULL DEFAULT 0, last_error TEXT", "last_error JSON"},
		{"", "", "weight FLOAT NOT NULL DEFAULT 0.1", "twice INT AS (n * 2) VIRTUAL"},
	} {
		if column := oneOf(t.Rand, choices...); column != "" {
			t.columns = append(t.columns, column)
		}
	}
	trigger := func(when, body string) {
		t.triggers = append(t.triggers, fmt.Sprintf("CREATE TRIGGER %s_t %s ON %[1]s FOR EACH ROW %[3]s", t.name, when, body))
	}
	switch n := t.IntN(20); {
	case n == 0 && t.status != "":
		t.resists = true
		trigger("BEFORE UPDATE", fmt.Sprintf("SET NEW.%s = IF(USER() LIKE 'root@%%', NEW.%[1]s, OLD.%[1]s)", t.status))
	case n == 1:
		t.resists = true
		trigger("BEFORE DELETE", "IF USER() NOT LIKE 'root@%' THEN SIGNAL SQLSTATE '45000'; END IF")
	case n < 5:
		trigger("BEFORE UPDATE", "SET NEW.touched = OLD.touched + 1")
	case n < 7:
		trigger("BEFORE INSERT", "SET NEW.aggregate_id = UPPER(NEW.aggregate_id)")
	}
}

// definition has the statements that create the table.
func (t *randomTable) definition() []string {
	create := fmt.Sprintf("CREATE TABLE %s (%s) CHARSET utf8mb4", t.name, strings.Join(t.columns, ", "))
	return append([]string{create}, t.triggers...)
}

// supports reports whether the columns can show a state.
func (t *randomTable) supports(state rowState) bool {
	if t.status != "" {
		return t.statuses[state] != ""
	}
	return state == rowPending || t.sentTimes[state] != ""
}

// assignments returns those that put a row into a state, each after a comma.
func (t *randomTable) assignments(state rowState) (text string) {
	if t.status != "" {
		text += ", " + t.status + " = " + t.statuses[state]
	}
	if value := t.sentTimes[state]; value != "" {
		text += ", " + t.sentAt + " = " + value
	}
	return text
}

// looksSent returns the condition of the rows that the application takes for sent.
func (t *randomTable) looksSent() string {
	switch {
	case t.status != "":
		// Without a sent row to learn from, init chooses the word.
		return fmt.Sprintf("%s <=> %s OR HEX(%[1]s) IN (HEX('published'), HEX('PUBLISHED')) IS TRUE",
			t.status, t.statuses[rowSent])
	case t.sentAt != "":
		return fmt.Sprintf("IFNULL(%s > '2000-01-01', FALSE)", t.sentAt)
	}
	return "FALSE"
}
