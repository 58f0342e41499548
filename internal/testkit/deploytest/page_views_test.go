package deploytest

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/browser"
	"outbox-relay/internal/testkit/sandbox"
)

// The views share an active instance and its standby, and the later views build on the earlier ones.
func TestPageOfAPairWithAToken(t *testing.T) {
	t.Parallel()
	b := browser.Start(t, *screenshots)
	o := newOutbox(t)
	link, dir := sandbox.RunProxy(t, o.servers[0].Addr()), t.TempDir()
	const token = "0123456789abcdef0123456789abcdef"
	config := write(t, dir+"/relay.yaml", fmt.Sprintf(`name: %s
source: {address: %q, user: relay, password: relay, start: latest}
tables: [{table: %s}]
kafka: {brokers: [%q]}
checkpoint: {path: %q}
audit: {delay: 1s}
http: {token_file: %q}
`, o.name, link.Addr(), o.table, o.kafka.Addrs()[0], dir+"/checkpoint", write(t, dir+"/token", token)))
	active := runRelay(t, exec.Command(relayBinary(t), "run", "--config", config))
	standby := runRelay(t, exec.Command(relayBinary(t), "run", "--config", config))

	// A token: the styles and the page's own updates need it too.
	if _, err := body(http.Get("http://" + standby + "/")); err == nil || !strings.Contains(err.Error(), "401") {
		t.Errorf("without the token: %v", err)
	}
	b.Open("http://anyone:" + token + "@" + standby + "/")
	b.WaitText("header .state", "^Standing by$")
	b.Eval(`document.title = "stale"`)
	b.WaitText("title", "^Standing by")
	b.Shows("#offline:not([hidden])", "")
	if got := b.Eval(`getComputedStyle(document.querySelector("main")).display`); got != "grid" {
		t.Errorf("the styles were not loaded: main is a %s", got)
	}

	// A standby has no figures of its own.
	b.WaitText("#headline", "ask the active instance")
	b.Shows(".tile, figure, #topics, .notice", "")
	checkLayout(t, b, "standby")

	// The audit
	b.Open("http://anyone:" + token + "@" + active + "/")
	o.expectRelayed(t)
	b.WaitText(".tile:last-child :is(h2, strong)", `^Audit\|(verified|checked)$`)
	b.WaitText("#topics tbody :is(th, td:nth-child(3))", "^"+o.topic+`\|1$`)
	b.Shows(".tile:is(.warn, .bad), .notice", "")
	checkLayout(t, b, "audit")

	// Many missing topics
	must(t, o.servers[0].Exec(t.Context(), "INSERT INTO "+o.table+`
		WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 30)
		SELECT NULL, CONCAT('`+o.name+`.customer_notifications.', i), i, 'Placed', '1' FROM n`))
	b.WaitText(".notice > p", `^30 topics are stalled[^|]*$`)
	b.WaitText(".notice pre", `^kafka-topics.sh [^|]*$`)
	b.WaitText("#topics tbody th", `and 10 more stalled`)
	checkLayout(t, b, "many-topics")

	// MySQL is down.
	link.Refuse(true)
	link.Cut()
	b.WaitFor(".notice.bad.mysql_unavailable")
	b.WaitText("dd", "not connected for")
	b.Shows("header .state", "Not ready")
	checkLayout(t, b, "mysql-down")
}
