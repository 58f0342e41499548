package deploytest

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/browser"
	"outbox-relay/internal/testkit/sandbox"
)

var screenshots = flag.String("screenshots", "", "write screenshots of the status page to this folder")

// linesOfALongFigure lays out six tiles, as with marking and the audit, and counts the lines of the widest duration.
const linesOfALongFigure = `(() => {
	const tiles = document.querySelector(".tiles"), original = [...tiles.children];
	tiles.replaceChildren(...Array.from({length: 6}, () => original[0].cloneNode(true)));
	const figure = tiles.querySelector("strong"), text = document.createRange();
	figure.textContent = "23 h 59 min";
	text.selectNodeContents(figure);
	const lines = text.getClientRects().length;
	tiles.replaceChildren(...original);
	return lines;
})()`

func TestPage(t *testing.T) {
	t.Parallel()
	b := browser.Start(t, *screenshots)
	o := newOutbox(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}))
	eu, link := o.servers[0], sandbox.RunProxy(t, o.servers[0].Addr())
	must(t, eu.Exec(t.Context(), "ALTER TABLE "+o.table+" MODIFY id VARCHAR(64)", "INSERT INTO "+o.table+`
		WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 60)
		SELECT UUID(), '`+o.name+`', a.i, 'Placed', '"private"' FROM n a, n b`, "ANALYZE TABLE "+o.table))
	leftOut := "INSERT INTO " + o.table + " VALUES (1, '" + o.name + "', 1, 'Placed', '1')" // by latest
	must(t, o.servers[1].Exec(t.Context(), leftOut))
	link.Delay(100 * time.Millisecond) // the snapshot would take minutes
	config := write(t, t.TempDir()+"/relay.yaml", fmt.Sprintf(`name: orders
source: {user: relay, password: relay, start: snapshot}
sources: [{name: eu, address: %q}, {name: us, address: %q, start: latest}]
tables: [{table: %s, snapshot: {chunk: 20}}]
kafka: {brokers: [%q]}
`, link.Addr(), o.servers[1].Addr(), o.table, o.kafka.Addrs()[0]))
	relay := exec.Command(relayBinary(t), "run", "--config", config)
	addr := runRelay(t, relay)

	// From here on, the page updates itself.
	b.Open("http://" + addr + "/?source=eu")
	b.WaitText("header .state, .estimate", `^Catching up\|about \d.* left$`)
	b.WaitFor(`progress:not([value="0"])`)
	b.WaitText("h2", `Records per second peak [1-9]`)
	b.Screenshot("catching-up")

	link.Delay(0)
	b.WaitText("header .state, .notice", "^Ready$")
	b.WaitText("#topics tbody :is(th, td:nth-child(3))", "^"+o.topic+`\|3,600$`)
	must(t, eu.Exec(t.Context(), "INSERT INTO "+o.table+" VALUES ('a', '"+o.name+"', 1, 'Placed', '1')"))
	b.WaitText(".tile small", `3,601 published\|of 30 d retention`)
	drawn := `[...document.querySelectorAll("figure polyline")].filter(l => l.getBBox().height > 0).length`
	if got := b.Eval("%s", drawn); got != "2" {
		t.Errorf("%s charts show the backlog", got)
	}
	checkLayout(t, b, "healthy")
	if got := b.Eval("%s", linesOfALongFigure); got != "1" {
		t.Errorf("a figure takes %s lines in one of six tiles", got)
	}

	const id = "<em>4711</em>"
	must(t, eu.Exec(t.Context(), "INSERT INTO "+o.table+" VALUES ('"+id+`', 'order', NULL, 'Placed', '"private"')`))
	expectHalt := func() {
		b.WaitFor(".poison_row pre")
		text := b.Text("body")
		offersBoth := strings.Count(text, " --give-up ") == 2 && strings.Count(text, " --give-up --all ") == 1
		if strings.Count(text, id) != 1 || !offersBoth || strings.Contains(text, `"private"`) {
			t.Errorf("want the row's id and the command once, and no payload:\n%s", text)
		}
		b.Shows("em, button, form", "")
	}
	expectHalt()
	b.Shows("header .state", "Halted")
	b.WaitText(".tile.warn h2", "^Poison rows$")
	checkLayout(t, b, "halted")
	b.Emulate(390, 1400, "dark")
	b.Screenshot("phone")

	b.Emulate(1400, 1000, "dark")
	b.Open(b.Eval(`document.querySelector("nav a").href`))
	b.WaitText("#sources :is(a, .state)", `^orders-eu\|Halted\|orders-us\|Possible loss$`)
	expectHalt()
	checkLayout(t, b, "sources")

	// The command stays selected through an update, and works when it is pasted.
	const giveUp = `[...document.querySelectorAll("pre")].find(p => p.textContent.includes(" --give-up "))`
	b.Eval(`getSelection().selectAllChildren(%s); document.title = "stale"`, giveUp)
	b.WaitText("title", "orders")
	paste := func(command string) {
		sh := exec.Command("/bin/sh", "-c", command)
		sh.Env = append([]string{"PATH=" + filepath.Dir(relay.Path)}, relay.Env...)
		output(t, sh)
	}
	paste(b.Eval("getSelection().toString().trim()") + " --yes")
	b.WaitText("header .state, .poison_row", "^Possible loss$")
	checkLayout(t, b, "loss")
	paste(b.Text(".possible_loss pre") + " --nothing-deleted --yes")
	b.WaitText("header .state, .possible_loss, .rows_skipped", "^Ready$")

	b.WaitText("#topics td:nth-child(3)", "^3,601$") // the skip began a new session

	b.Open("http://" + addr + "/?source=eu")
	b.WaitText(".tile", `Poison rows1in total`)
	b.Shows(".tile.warn", "") // the row needs no operator any more

	must(t, eu.Exec(t.Context(), "INSERT INTO "+o.table+" VALUES ('b', '"+o.name+"-missing', 1, 'Placed', '1')"))
	b.WaitText("#topics .state", "^stalled$")
	b.WaitText(".notice pre", "^kafka-topics.sh .*-missing ")
	b.Screenshot("stalled")

	must(t, relay.Process.Kill())
	b.WaitText("#offline:not([hidden])", "does not respond")
	b.Screenshot("offline")
}
