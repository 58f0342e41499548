package audit

import "testing"

// The last pass has read up to id 9.
func TestWhatShowsThatATableReusesIDs(t *testing.T) {
	const earlier, then, later = "2026-01-01 09:00:00", "2026-01-01 10:00:00", "2026-01-01 11:00:00"
	for name, c := range map[string]struct {
		stored, stamp, last string
		next                uint64
		want                bool
	}{
		"no new row":                   {then, then, "9", 0, false},
		"new rows":                     {then, then, "12", 0, false},
		"the time has got fractions":   {then, then + ".000", "12", 0, false},
		"the newest rows were deleted": {then, earlier, "5", 10, false},
		"all rows were deleted":        {then, "", "", 10, false},
		"truncated":                    {then, "", "", 1, true},
		"truncated, and filled again":  {then, later, "12", 13, true},
		"no time, the last id is next": {"", "", "8", 9, true},
	} {
		w := tableWalk{from: &cursor{After: "9", CreatedAt: c.stored}, last: c.last}
		got, err := w.detectIDReuse(
			func() (string, error) { return c.stamp, nil }, func() (uint64, error) { return c.next, nil })
		if err != nil || got != c.want {
			t.Errorf("%s: got %t, %v", name, got, err)
		}
	}
}
