package verify

import (
	"testing"

	"outbox-relay/router"
)

func TestWhichTracedRowsMayHaveBeenCorrected(t *testing.T) {
	row := func(table string, status Status, from From) TracedRow {
		return TracedRow{Finding: Finding{Table: table, ID: "7", Status: status}, From: from}
	}
	for name, c := range map[string]struct {
		rows []TracedRow
		want int
	}{
		"a dead letter":         {[]TracedRow{row("a", DeadLettered, FromBinlog)}, 1},
		"skipped":               {[]TracedRow{row("a", Skipped, FromBinlog)}, 1},
		"still in its table":    {[]TracedRow{row("a", Skipped, FromTable)}, 0},
		"lost":                  {[]TracedRow{row("a", Missing, FromBinlog)}, 0},
		"its id was used again": {[]TracedRow{row("a", Skipped, FromBinlog), row("a", Delivered, FromBinlog)}, 0},
		"in another table":      {[]TracedRow{row("a", Skipped, FromBinlog), row("b", Delivered, FromBinlog)}, 1},
	} {
		if got := len(mayBeCorrected(c.rows)); got != c.want {
			t.Errorf("%s: got %d rows, want %d", name, got, c.want)
		}
	}
}

func TestWhichRecordIsThatOfACorrectedRow(t *testing.T) {
	for _, c := range []struct {
		position, id string
		want         bool
	}{
		{"snapshot:app.o:7", "", true},
		{"snapshot:app.o:eu,7", "7", true},
		{"snapshot:app.o:70", "70", false},
		{"snapshot:app.other:7", "7", false},
		{"3d70682c-0459-11f2-9440-02fc00000001:7", "7", false},
	} {
		rec := router.Record{Headers: []router.Header{
			{Key: "id", Value: []byte(c.id)}, {Key: router.PositionHeader, Value: []byte(c.position + "#0")},
		}}
		if got := isCorrectionOf(&Finding{Table: "app.o", ID: "7"}, &rec, []string{"id"}); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
