package permit

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

var states = map[rune]State{'c': Corrected, 's': AlreadyPublished, 'b': StillPoison, 'g': Gone}

// rowsOf returns a row for each letter of states. Their ids count from 0.
func rowsOf(letters string) (rows Rows) {
	for n, letter := range letters {
		insert := Insert{poison.Name{Table: "app.o", ID: strconv.Itoa(n)}, "g", n, 5, router.ReasonNullKey}
		rows = append(rows, Row{Insert: insert, State: states[letter], Sum: 1})
	}
	return rows
}

func idsOf(rows Rows) (ids string) {
	for _, r := range rows {
		ids += r.ID
	}
	return ids
}

func TestWhichRowsAPermitHas(t *testing.T) {
	for name, c := range map[string]struct {
		rows          string
		halt          int
		giveUp        bool
		permit, ahead string
	}{
		"all are corrected":                {"csc", 0, false, "012", "012"},
		"one is still bad":                 {"ccbc", 0, false, "01", "01"},
		"one is deleted":                   {"cgc", 0, false, "0", "0"},
		"the first is not corrected":       {"bc", 0, false, "", ""},
		"all are given up":                 {"gcbs", 0, true, "0123", "0123"},
		"none is given up before the halt": {"cgbcg", 3, true, "034", "34"},
	} {
		permit, ahead := (&Count{Rows: rowsOf(c.rows)}).BuildPermit(c.halt, c.giveUp)
		if idsOf(permit.Rows) != c.permit || idsOf(ahead) != c.ahead {
			t.Errorf("%s: the permit has %q, of which %q are ahead", name, idsOf(permit.Rows), idsOf(ahead))
		}
	}
}

func TestWhichRowsAPassTakes(t *testing.T) {
	same, errAway := TableVersion{Sum: 1, Record: new(router.Record)}, errors.New("away")
	for name, c := range map[string]struct {
		counted string
		change  func(*Insert)
		now     TableVersion
		want    State
		err     error
	}{
		"a corrected row":           {counted: "c", now: same, want: Corrected},
		"one that is given up":      {counted: "b", now: TableVersion{Sum: 1}, want: StillPoison},
		"a reused GTID":             {counted: "c", now: same, change: func(i *Insert) { i.CommitMicros++ }},
		"a later row":               {counted: "b", now: same, change: func(i *Insert) { i.Number++ }},
		"another id":                {counted: "b", now: same, change: func(i *Insert) { i.ID = "7" }},
		"another table":             {counted: "b", now: same, change: func(i *Insert) { i.Table = "app.p" }},
		"another reason":            {counted: "b", now: same, change: func(i *Insert) { i.Reason = router.ReasonNullValue }},
		"deleted since":             {counted: "c", err: ErrRowChanged},
		"a newer row has its id":    {counted: "c", now: TableVersion{Sum: 3, Record: same.Record}, err: ErrRowChanged},
		"corrected after giving up": {counted: "b", now: TableVersion{Sum: 3}, err: ErrRowChanged},
		"the relay has other rules": {counted: "c", now: TableVersion{Sum: 1}, err: ErrRowChanged},
		"the table cannot be read":  {counted: "g", now: TableVersion{Sum: 1}, err: errAway},
	} {
		rows := rowsOf(c.counted)
		pass := NewCursor(&Permit{Rows: rows}, func(context.Context, Rows) ([]TableVersion, error) {
			if errors.Is(c.err, errAway) {
				return nil, errAway
			}
			return []TableVersion{c.now}, nil
		})
		insert := rows[0].Insert
		if c.change != nil {
			c.change(&insert)
		}

		state, rec, err := pass.ConsumeRow(t.Context(), insert)
		if state != c.want || !errors.Is(err, c.err) || (rec != nil) != (c.want == Corrected) {
			t.Errorf("%s: got %q, %v, %v", name, state, rec, err)
		}
	}
}

func TestAPassReadsInBoundedBatches(t *testing.T) {
	for size, want := range map[int]int{100: 10, 1 << 20: 1250} {
		rows := rowsOf(strings.Repeat("g", 5000))
		for i := range rows {
			rows[i].Size, rows[i].Sum = size, 0
		}
		reads := 0
		pass := NewCursor(&Permit{Rows: rows}, func(_ context.Context, some Rows) ([]TableVersion, error) {
			reads++
			return make([]TableVersion, len(some)), nil
		})

		for _, r := range rows {
			if state, _, err := pass.ConsumeRow(t.Context(), r.Insert); state != Gone {
				t.Fatalf("row %s: %v", r.ID, err)
			}
		}
		if reads != want {
			t.Errorf("rows of %d bytes take %d reads, want %d", size, reads, want)
		}
	}
}

func TestReadPermit(t *testing.T) {
	const through, row = `"through": "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5"`, `{"state": "gone"}`
	with := func(rows string) string { return "{" + through + `, "rows": [` + rows + "]}" }
	if p, err := Read(strings.NewReader(with(row))); err != nil || len(p.Rows) != 1 {
		t.Errorf("got %+v, %v", p, err)
	}

	for name, text := range map[string]string{
		"empty":            "",
		"cut":              with(row)[:70],
		"no position":      `{"rows": [` + row + "]}",
		"no rows":          with(""),
		"an unknown state": with(row + `, {"state": "later"}`),
		"too many rows":    with(strings.Repeat(row+",", MaxRows) + row),
		"too large":        with(strings.Repeat(" ", MaxPermitBytes) + row),
	} {
		if _, err := Read(strings.NewReader(text)); err == nil {
			t.Errorf("%s: it is accepted", name)
		}
	}
}
