package check

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestANewEventIDIsAWarning(t *testing.T) {
	t.Parallel()
	withID := func(id string) settings { return settings{"preset": "cloudevents", "cloudevents": settings{"id": id}} }
	got := described(t, comparisonOf(t, withID("{id}"), withID("{tenant}")), sampleRow(1))
	if len(got) != 1 || !strings.HasPrefix(got[0], "warning: the edit changes the id of the CloudEvent") {
		t.Errorf("got %q", got)
	}
}

func TestAnUpgradeFailsOnlyIfARowWouldHaltTheRelay(t *testing.T) {
	t.Parallel()
	const object = `{"source": "shop"}`
	for name, c := range map[string]struct {
		headers                    string
		upgrade, halts, needsCodec bool
		want                       []string // the start of each result
	}{
		"new headers":  {object, true, true, false, []string{"ok: the upgrade adds headers to 1 of 1"}},
		"no headers":   {"{}", true, true, false, nil},
		"a halt":       {`"text"`, true, true, false, []string{"failed: the upgrade would halt the relay at 1 of 1"}},
		"dead letters": {`"text"`, true, false, false, []string{"warning: the upgrade turns 1 of 1"}},
		"an edit":      {`"text"`, false, true, false, []string{"warning: the edit turns 1 of 1"}},

		"a halt without the codec":       {"{}", true, true, true, []string{"failed: the upgrade would halt the relay"}},
		"dead letters without the codec": {"{}", true, false, true, []string{"warning: the upgrade turns 1 of 1"}},
	} {
		comparison := comparisonOf(t, settings{"columns": settings{"headers": "none"}}, nil)
		comparison.upgrade, comparison.halts = c.upgrade, func(int) bool { return c.halts }
		comparison.needsCodec = func(*router.Record) bool { return c.needsCodec }

		row := sampleRow(1)
		row.Table.Columns[tenantColumn].Name = "headers"
		row.Cells[tenantColumn] = event.Cell{State: event.CellValue, Raw: []byte(c.headers)}
		sandbox.Require(t, comparison.add(t.Context(), row))

		var got []string
		for _, r := range comparison.results("shop.outbox", nil) {
			got = append(got, string(r.State)+": "+r.What)
		}
		if !slices.EqualFunc(got, c.want, strings.HasPrefix) {
			t.Errorf("%s:\n got %q\nwant %q", name, got, c.want)
		}
	}
}
