package fix

import (
	"testing"

	"outbox-relay/internal/readback/verify"
)

func TestChangedRowsWithoutIDsEndOnlyOnProof(t *testing.T) {
	first, second := row("1", verify.Delivered), row("2", verify.Delivered)
	for name, c := range map[string]struct {
		rows []verify.Finding
		want outcome
	}{
		"both are published": {[]verify.Finding{first, second, relayed("3")}, outcome{did: "dismiss", closed: true}},
		"a row differs":      {rows: []verify.Finding{first, second, row("3", verify.Different)}},
		"a row has moved":    {rows: []verify.Finding{first, second, row("3", verify.Missing)}},
		"a row is deleted":   {rows: []verify.Finding{first, relayed("3")}},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{rows: c.rows}
			w.stored.Filled = listOf("", "")
			w.expect(t, bare, c.want)
		})
	}
}
