package loss

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAnyKeySurvivesAListOfIDs(t *testing.T) {
	t.Parallel()
	for _, values := range [][]string{
		{"7"}, {"07"}, {"-7"}, {"18446744073709551615"}, {""}, {"%"}, {"%41"}, {"1..9"}, {"1...9"}, {"a,b"}, {" a "},
		{"a/b", "c"}, {"", ""}, {"'$(x)\n\xff", "é"},
	} {
		id := ID(values...)
		got, err := ParseIDs(NewIDs(id, "3").String())
		if err != nil || !got.Has(id) || got.Count() != 2 || !slices.Equal(SplitID(id), values) {
			t.Errorf("%q has the id %s, and is read as %v, %v", values, id, got, err)
		}
	}
}

func TestParseIDs(t *testing.T) {
	t.Parallel()
	got, err := ParseIDs("9, 7..8,4,a b,8")
	if err != nil || got.String() != "4,7..9,a%20b" || got.Has("5") || got.Has("08") || got.Has("10") {
		t.Errorf("got %v, %v", got, err)
	}
	for _, bad := range []string{"", "1,", "9..7", "1..", "a..b", strings.Repeat("1", maxIDsText+1)} {
		if _, err := ParseIDs(bad); err == nil {
			t.Errorf("%.20q is accepted", bad)
		}
	}
}

func lossOf(ids ...string) Loss {
	return Loss{Reason: Audit, Rows: []Rows{{Table: "a.b", IDs: NewIDs(ids...)}}}
}

func TestAMergedLossNamesTheRowsOfBoth(t *testing.T) {
	t.Parallel()
	now := time.Now()
	first := List{}.Add(lossOf("4"), now)
	both := first.Add(lossOf("9"), now)
	if got := both[0].VerifyCommand(); !strings.HasSuffix(got, " --table a.b --ids 4,9") || both.Equal(first) {
		t.Errorf("%s became %s, with the command %s", first[0].ID, both[0].ID, got)
	}
	if got := both.Add(Loss{Reason: Audit}, now)[0].VerifyCommand(); strings.Contains(got, "--ids") {
		t.Errorf("%s leaves out the rows that have no name", got)
	}
}

func TestTooManyIDsAreWidenedAndNotDropped(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"%d", "text-%d"} {
		var ids []string
		for n := range 20_000 {
			ids = append(ids, fmt.Sprintf(format, n*n))
		}
		l := List{}.Add(lossOf(ids...), time.Now())[0]
		stored, err := json.Marshal(l.Rows)
		rows := l.Rows[0]
		dropped := !rows.IDs.IsZero() && slices.ContainsFunc(ids, func(id string) bool { return !rows.IDs.Has(id) })
		if err != nil || len(stored) > maxStoredIDBytes+100 || dropped || !strings.HasSuffix(l.VerifyCommand(), l.ID) {
			t.Errorf("%s: %d bytes, dropped %t, %v; %.80s", format, len(stored), dropped, err, l.VerifyCommand())
		}
	}
}
