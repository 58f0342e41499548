package jsonpath_test

import (
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"outbox-relay/binlog/jsonb"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/testkit/sandbox"
)

var pathCount = flag.Int("paths", 500, "random paths to compare with MySQL, each on 100 documents")

type generator struct{ *rand.Rand }

func (g generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }
func (g generator) blank() string                 { return g.pick("", "", "", " ", "\n\t") }

func (g generator) name() string {
	return g.pick(`"a"`, `"a"`, `"b"`, `"b"`, `"\u0061"`, `"A"`, `"ab"`, `"é"`, `""`, `"a b"`, `"\"}"`, `"$_1"`)
}

func (g generator) value(depth int) string {
	if g.IntN(1+3*depth) == 0 {
		return g.pick("null", "true", "false", "0", "-0", "-0.0", "1.50", "1E2", "1e-7", "1e15", "0.00001", "70000",
			"-9223372036854775808", "18446744073709551615", "100000000000000000000", fmt.Sprint(g.Int64()),
			fmt.Sprintf("%d.%de%d", g.IntN(2000)-1000, g.IntN(10000), g.IntN(36)-18),
			`""`, `"null"`, `"\"quoted\""`, `"a longer text, [with] {brackets}\\"`, `"\/\b\f\n\r\t\u0000\u001F\u007f"`,
			`"\ud83d\ude00 😀\u00e9\u2028"`)
	}
	brackets, children := g.pick("{}", "[]"), make([]string, g.IntN(6))
	for i := range children {
		if children[i] = g.blank() + g.value(depth-1) + g.blank(); brackets == "{}" {
			children[i] = g.name() + g.blank() + ":" + children[i]
		}
	}
	return brackets[:1] + g.blank() + strings.Join(children, ",") + brackets[1:]
}

func (g generator) path() string {
	index := func() string { return g.pick("0", "0", "1", "02", "9", "last", "last-1", "last - 7", "4294967295") }
	path := "$"
	for range g.IntN(4) + g.IntN(2) {
		path += g.blank() + g.pick(".a", ".b", g.pick(".é", ".$_1", ". ab"), "."+g.name(), "["+index()+"]",
			"[ "+index()+" ]", "["+index()+" to "+index()+"]", ".*", "[*]", "**")
	}
	return path
}

// damage replaces, inserts or removes a character.
func (g generator) damage(text string) string {
	runes := []rune(text)
	i := g.IntN(len(runes))
	return string(runes[:i]) + g.pick("", "", " ", ".", "*", "-", ",", `"`, "]", "x", "\n") + string(runes[i+g.IntN(2):])
}

func TestPathsMatchMySQL(t *testing.T) {
	t.Parallel()
	server, g := sandbox.SharedMySQL(t), generator{rand.New(rand.NewPCG(1, 2))}
	db := server.DB(t, server.NewDatabase(t))
	var documents []any
	for range 100 {
		documents = append(documents, g.blank()+g.value(3)+g.blank())
	}
	_, err := db.Exec("CREATE TABLE t (txt LONGTEXT, doc JSON AS (CAST(txt AS JSON)) STORED)")
	if err == nil {
		_, err = db.Exec("INSERT INTO t (txt) VALUES (?)"+strings.Repeat(", (?)", len(documents)-1), documents...)
	}
	if err != nil {
		t.Fatal(err)
	}
	var e jsonpath.Evaluator
	var matches, refused int
	for i := range *pathCount {
		text := g.path()
		if i%5 == 0 {
			text = g.damage(text)
		}
		rows, serverErr := db.Query(fmt.Sprintf(
			"SELECT txt, doc, txt->'%s', txt->>'%[1]s', doc->'%[1]s', doc->>'%[1]s' FROM t",
			strings.ReplaceAll(text, `\`, `\\`)))
		if serverErr == nil && !rows.Next() {
			serverErr = rows.Err()
		}
		path, rest, err := jsonpath.Cut(text, "")
		switch {
		case (err == nil && rest == "") != (serverErr == nil):
			t.Fatalf("path %q: rest %q, error %v; MySQL: %v", text, rest, err, serverErr)
		case serverErr != nil:
			refused++
		default:
			matches += compareRows(t, &e, rows, path, text)
		}
	}
	t.Logf("MySQL %s: %d paths, %d refused, %d results that are not NULL", server.Version(), *pathCount, refused, matches)
	if refused == 0 || matches < 10**pathCount {
		t.Error("the random paths prove too little")
	}
}

// compareRows checks the current row and the following ones, and counts the results that are not NULL.
func compareRows(t *testing.T, e *jsonpath.Evaluator, rows *sql.Rows, path *jsonpath.Path, pathText string) (n int) {
	defer rows.Close()
	for more := true; more; more = rows.Next() {
		var text, printed []byte
		var got, want [2][2]sql.NullString
		if err := rows.Scan(&text, &printed, &want[0][0], &want[0][1], &want[1][0], &want[1][1]); err != nil {
			t.Fatal(err)
		}
		binary, err := jsonb.Encode(nil, printed)
		if err != nil {
			t.Fatal(err)
		}
		got[0], got[1] = bothArrows(e.Text(nil, text, path)), bothArrows(selectBinary(e, binary, path))
		if got != want {
			t.Fatalf("path %q on %s:\n got %v\nwant %v", pathText, text, got, want)
		}
		if verbatim := bothArrows(selectBinary(e, jsonb.Verbatim(nil, printed), path)); verbatim != want[1] {
			t.Fatalf("path %q on verbatim %s:\n got %v\nwant %v", pathText, printed, verbatim, want[1])
		}
		if got[0][0].Valid {
			n++
		}
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return n
}

func bothArrows(out []byte, found bool, err error) (results [2]sql.NullString) {
	if err != nil {
		results[0].String = err.Error()
	} else if found {
		results[0] = sql.NullString{String: string(out), Valid: true}
		results[1] = sql.NullString{String: string(jsonpath.AppendUnquoted(out[:0], out)), Valid: true}
	}
	return results
}

func TestValidityMatchesMySQL(t *testing.T) {
	t.Parallel()
	db, g := sandbox.SharedMySQL(t).DB(t, ""), generator{rand.New(rand.NewPCG(3, 4))}
	texts := []string{"", "01", "1.", "[1,]", `{"a":1,}`, `{"a":1}}`, `"\ud800"`, `"\udc00"`, `"\x"`, "TRUE"}
	for _, depth := range []int{100, 101} {
		texts = append(texts, strings.Repeat("[", depth)+"1"+strings.Repeat("]", depth))
	}
	for range *pathCount {
		texts = append(texts, g.damage(g.value(2)))
	}
	var e jsonpath.Evaluator
	for _, text := range texts {
		serverErr := db.QueryRow("SELECT JSON_EXTRACT(?, '$.a')", text).Scan(new(sql.NullString))
		if serverErr != nil && strings.Contains(serverErr.Error(), "Number too big") {
			continue
		}
		_, _, err := e.Text(nil, []byte(text), parse(t, "$.a"))
		if valid := serverErr == nil; (err == nil) != valid || jsonpath.Valid([]byte(text)) != valid {
			t.Errorf("%q: %v; MySQL: %v", text, err, serverErr)
		}
	}
}
