package fromdebezium

import (
	"cmp"
	"strings"
)

func (t *translator) source(start *offset) {
	t.line("\nsource:")
	if host := t.text("database.hostname"); host == "" {
		t.line("  address:   # the server, as host:port")
		t.note("fill in source.address")
	} else {
		if strings.Contains(host, ":") && !strings.ContainsAny(host, "$[") {
			host = "[" + host + "]"
		}
		t.set("  address", host+":"+cmp.Or(t.text("database.port"), "3306"))
	}
	t.line("  user: %s", quote(t.text("database.user")))
	t.secret("  password", "database.password", t.in["database.password"], "mysql")
	t.mysqlTLS()
	t.line("  ignore_table_case: true")
	t.snapshots()
	if start == nil {
		t.line("  # Where to begin: Debezium's stored offset (run this command with --offset), or for a connector that")
		t.line("  # never ran, snapshot. Without it the relay refuses to run.")
		t.line("  # start: snapshot")
		return
	}
	if start.GTIDs == "" { // Debezium's pos may be inside a transaction, so only the file's start is safe
		t.line("  position: file")
		t.set("  start", start.File+":4")
		t.note("the offset has no gtids, so all rows of " + start.File + " are published again")
		return
	}
	t.line("  # Debezium's stored offset. The transaction that it was in is not in the set, and is published")
	t.line("  # again from its first row: event %s, row %s, %s:%s.",
		cmp.Or(start.Event, "0"), cmp.Or(start.Row, "0"), oneLine(start.File), start.Position)
	t.set("  start", start.GTIDs)
}

func (t *translator) mysqlTLS() {
	mode := t.text(t.in.first("database.ssl.mode", "driver.sslMode", "database.sslMode"))
	if !strings.Contains(mode, "${") {
		mode = strings.ToLower(strings.ReplaceAll(mode, "_", "-"))
	}
	for _, driver := range []string{"database.", "driver."} {
		for _, option := range []string{"useSSL", "requireSSL", "verifyServerCertificate"} {
			if mode == "" && t.enabled(driver+option, false) {
				t.lose(driver+option, "the driver's TLS options are not translated: set source.tls")
			}
		}
	}
	mode = cmp.Or(mode, "preferred")
	if (mode == "preferred" || mode == "required") && t.in["database.ssl.truststore"] != "" {
		t.note("unlike the connector in mode " + mode + ", the relay verifies MySQL's certificate with the truststore")
		mode = "verify-ca"
	}

	t.line("  tls:")
	t.set("    mode", mode)
	if mode != "disabled" {
		t.stores("database.ssl.", "", "mysql")
	}
}

func (t *translator) snapshots() {
	const key, overrides = "snapshot.mode", "snapshot.select.statement.overrides"
	switch mode := t.word(key); mode {
	case "":
	case "when_needed":
		t.line("  on_gap: snapshot")
		if t.in[overrides] != "" {
			t.lose(overrides, "write the conditions as snapshot.where in the rules")
		}
	case "initial", "no_data", "schema_only", "never", "recovery", "schema_only_recovery":
		t.leave(key, "source.start decides where the relay begins")
	default:
		t.lose(key, "%s has no equivalent: the relay takes a snapshot at most once, then follows the binlog", mode)
	}
}
