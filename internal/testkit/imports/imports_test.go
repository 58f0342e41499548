// Package imports_test keeps the table of which package may import which.
package imports_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "outbox-relay"

// rule says what a package may import from the project. Names are relative to the module; a name that ends in /*
// stands for all packages below it.
type rule struct {
	name    string
	imports []string
	pure    bool // no I/O, no log, no metrics
}

// rules holds every package of the project. The first rule that fits counts.
var rules = []rule{
	{name: "binlog", imports: []string{
		"binlog/*", "internal/mysql/ddl", "internal/mysql/dml", "internal/mysql/sqltoken", "internal/mysql/mysqlsession",
		"internal/mysql/servercheck", "internal/mysql/binlogfile", "internal/support/spool",
		"internal/mysql/mysqlconn", "internal/mysql/catalog",
	}},
	{name: "binlog/internal/wire", imports: []string{"binlog/event", "binlog/gtid", "internal/mysql/mysqlconn"}},
	{name: "binlog/internal/rowbuf", imports: []string{
		"binlog/event", "binlog/internal/wire", "internal/mysql/ddl", "internal/mysql/sqltoken", "internal/support/spool",
	}},
	{name: "binlog/internal/layouts", imports: []string{
		"binlog/gtid", "binlog/internal/wire", "internal/mysql/catalog", "internal/mysql/ddl",
	}, pure: true},
	{name: "binlog/gtid", pure: true},
	{name: "binlog/*", imports: []string{"binlog/*", "internal/mysql/dml"}, pure: true},
	{name: "router", imports: []string{
		"binlog", "binlog/*", "router/debezium", "internal/mysql/jsonpath", "internal/support/timetext",
	}, pure: true},
	{name: "router/debezium", imports: []string{"binlog/*"}, pure: true},
	{name: "checkpoint", imports: []string{"binlog/gtid"}},
	{name: "checkpoint/kafkastore", imports: []string{
		"checkpoint", "internal/kafka/conn", "internal/kafka/txn", "internal/kafka/kafkaread", "internal/kafka/newtopic",
	}},
	{name: "checkpoint/mysqlstore", imports: []string{
		"binlog/gtid", "checkpoint", "internal/mysql/mysqlsession",
		"internal/mysql/mysqlconn",
	}},
	{name: "checkpoint/*", imports: []string{"binlog/gtid", "checkpoint"}},
	{name: "snapshot", imports: []string{
		"binlog", "binlog/*", "checkpoint", "internal/table/rowscan",
		"internal/mysql/mysqlconn", "internal/mysql/mysqlsession", "internal/mysql/catalog",
	}},
	{name: "relay", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "snapshot",
		"internal/cleanup/afterpublish", "internal/poll",
		"internal/mysql/mysqlsession", "relay/hold", "internal/kafka/stall", "internal/support/spool",
		"internal/mysql/lease", "internal/resume", "internal/wiring", "internal/permit",
		"internal/table/rulehistory", "internal/table/rowdiff", "internal/mysql/ddl", "internal/status/stored",
		"internal/table/gaps", "internal/mysql/catalog", "internal/mysql/mysqlconn",
	}},
	{name: "internal/kafka/publisher", imports: []string{
		"router", "internal/kafka/publisher/produce", "internal/kafka/conn", "internal/kafka/txn", "internal/kafka/kafkaread",
		"internal/kafka/stall", "internal/kafka/permission", "internal/kafka/newtopic",
	}},
	{name: "internal/kafka/publisher/produce"},
	{name: "relay/kafkasink", imports: []string{
		"router", "relay", "internal/kafka/publisher", "checkpoint", "checkpoint/kafkastore", "internal/kafka/conn",
		"internal/kafka/txn", "internal/kafka/stall", "internal/kafka/kafkaread",
	}},
	{name: "internal/sink/stdout", imports: []string{"router"}},
	{name: "relay/fleet", imports: []string{"relay", "internal/permit"}},
	{name: "internal/app/httpd", imports: []string{"relay", "internal/status", "internal/permit"}},
	{name: "internal/status/stored", imports: []string{
		"binlog", "checkpoint", "internal/table/rulehistory", "internal/mysql/catalog",
	}, pure: true},
	{name: "internal/status", imports: []string{"relay", "router"}},
	{name: "internal/app/preflight", imports: []string{
		"snapshot", "binlog", "binlog/*", "router", "router/debezium", "checkpoint", "checkpoint/kafkastore", "internal/kafka/publisher",
		"internal/mysql/servercheck", "internal/mysql/mysqlsession", "internal/mysql/binlogfile", "internal/kafka/conn",
		"internal/mysql/mysqlconn", "internal/mysql/catalog", "internal/resume", "internal/kafka/permission",
		"internal/kafka/newtopic",
		"internal/table/rowtopics", "internal/table/rulehistory", "internal/table/misfit",
		"internal/kafka/kerberos",
	}},
	{name: "relay/relaytest"},
	{name: "examples/orders/internal/shop", imports: []string{"kit/*", "examples/*"}},
	{name: "examples/*", imports: []string{
		"kit/*", "examples/*", "internal/testkit/sandbox", "internal/testkit/otlptest",
	}},
	{name: "kit"},
	{name: "kit/*", imports: []string{"kit/*", "internal/support/stable"}},
	{name: "config", imports: []string{"binlog/gtid", "binlog/wildcard"}},
	{name: "config/fromdebezium", imports: []string{"binlog/wildcard", "router/debezium"}, pure: true},
	// cmd may import no publisher or sink, so no record passes through it.
	{name: "cmd/*", imports: []string{
		"binlog", "binlog/gtid", "router", "checkpoint", "checkpoint/*", "config", "config/*", "relay", "relay/fleet",
		"internal/app/httpd", "internal/app/preflight", "internal/app", "internal/repair/redrive", "internal/readback/outboxread",
		"internal/repair/replay", "internal/readback/verify", "internal/status",
		"internal/adopt/watch", "internal/repair/fix", "internal/status/stored", "internal/app/*",
		"internal/deadletter", "internal/permit", "internal/mysql/mysqlconn", "internal/mysql/catalog",
	}},
	{name: "internal/app/authtoken", imports: []string{
		"config", "internal/kafka/conn", "internal/mysql/mysqlsession",
	}},
	{name: "internal/app/systemd", imports: []string{"relay"}},
	{name: "internal/app/setup", imports: componentsAnd("authtoken")},
	{name: "internal/app/failpoints", imports: componentsAnd("setup")},
	{name: "internal/app/inspect", imports: componentsAnd("setup")},
	{name: "internal/app/start", imports: componentsAnd("setup", "inspect")},
	{name: "internal/app/check", imports: componentsAnd("setup", "inspect", "start")},
	{name: "internal/app/edit", imports: componentsAnd("setup", "inspect", "start", "check")},
	{name: "internal/app/operate", imports: componentsAnd("setup", "inspect", "start", "check", "edit")},
	{name: "internal/app", imports: componentsAnd("*")},
	{name: "internal/wiring", imports: []string{"checkpoint", "internal/permit", "internal/table/gaps"}, pure: true},
	{name: "internal/permit", imports: []string{"binlog", "binlog/gtid", "router"}, pure: true},
	{name: "internal/repair/poisonread", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "internal/permit", "internal/mysql/mysqlconn",
		"internal/readback/outboxread", "internal/readback/verify", "internal/kafka/republish", "internal/mysql/catalog",
	}},
	{name: "internal/resume", imports: []string{"binlog", "binlog/gtid", "checkpoint"}, pure: true},
	{name: "internal/cleanup", imports: []string{"router", "internal/table/outbox"}, pure: true},
	{name: "internal/table/outbox", imports: []string{
		"binlog", "binlog/*", "router", "internal/mysql/catalog", "internal/mysql/mysqlconn", "internal/mysql/primary",
	}},
	{name: "internal/deadletter", imports: []string{"router", "relay", "internal/kafka/publisher"}, pure: true},
	{name: "internal/deadletter/backlog", imports: []string{
		"internal/deadletter", "internal/kafka/publisher", "internal/kafka/permission",
	}},
	{name: "internal/repair/redrive", imports: []string{
		"internal/deadletter",
		"binlog", "binlog/*", "router", "relay", "internal/kafka/publisher", "relay/kafkasink", "internal/cleanup/afterpublish",
	}},
	{name: "internal/cleanup/afterpublish", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "internal/table/rowscan", "internal/mysql/servercheck",
		"internal/mysql/ddl", "internal/table/outbox",
		"internal/mysql/mysqlsession",
		"internal/mysql/mysqlconn", "internal/mysql/catalog", "internal/mysql/primary",
	}},
	{name: "internal/table/gaps", imports: []string{"binlog/gtid", "checkpoint", "router"}, pure: true},
	{name: "internal/table/rulehistory", imports: []string{
		"binlog", "binlog/*", "checkpoint", "router", "internal/mysql/ddl", "internal/mysql/catalog",
	}, pure: true},
	{name: "internal/table/rowdiff", imports: []string{
		"binlog", "binlog/*", "router", "internal/table/outbox", "internal/mysql/catalog",
	}, pure: true},
	{name: "internal/table/rowtopics", imports: []string{
		"binlog/event", "router", "router/debezium", "internal/mysql/mysqlconn", "internal/mysql/catalog",
	}},
	{name: "internal/poll", imports: []string{
		"binlog", "binlog/*", "router", "internal/cleanup/afterpublish", "internal/mysql/mysqlsession",
		"internal/table/rowscan",
		"internal/mysql/mysqlconn", "internal/mysql/primary", "internal/mysql/catalog", "internal/table/outbox",
	}},
	{name: "internal/readback/outboxread", imports: []string{
		"internal/mysql/ddl",
		"binlog", "binlog/*", "router", "checkpoint", "snapshot", "relay", "internal/table/outbox", "internal/table/rowscan",
		"internal/mysql/sqltoken", "internal/mysql/mysqlconn", "internal/mysql/catalog", "internal/table/rulehistory",
		"internal/mysql/jsonpath",
	}},
	{name: "internal/repair/replay", imports: []string{
		"binlog", "router", "relay", "internal/kafka/publisher", "internal/kafka/republish", "internal/kafka/kafkaread",
		"internal/readback/outboxread", "internal/table/outbox", "internal/table/rowid",
		"internal/permit", "internal/kafka/recordsize", "internal/repair/poisonread",
	}},
	{name: "internal/readback/verify", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "internal/kafka/publisher", "internal/support/extsort", "internal/kafka/kafkaread",
		"internal/readback/outboxread", "internal/deadletter", "internal/kafka/republish",
		"internal/mysql/jsonpath", "internal/cleanup/afterpublish", "internal/table/rulehistory",
		"internal/readback/prefilter", "internal/table/outbox", "snapshot", "internal/mysql/catalog",
		"internal/table/rowscan",
	}},
	{name: "internal/repair/fix", imports: []string{
		"binlog/gtid", "router", "checkpoint", "config", "relay", "internal/status", "internal/readback/outboxread",
		"internal/deadletter", "internal/readback/verify", "internal/status/stored", "internal/permit",
		"internal/table/gaps",
	}, pure: true},
	{name: "internal/readback/audit", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "relay", "internal/readback/outboxread", "internal/readback/verify",
		"internal/table/outbox", "internal/table/rowscan", "internal/mysql/mysqlsession",
		"internal/mysql/mysqlconn", "internal/mysql/catalog",
		"internal/kafka/kafkaread", "internal/table/rulehistory", "internal/readback/prefilter",
	}},
	{name: "internal/readback/sweep", imports: []string{
		"binlog", "router", "internal/readback/outboxread", "internal/readback/verify", "internal/cleanup/afterpublish",
		"internal/mysql/catalog",
	}},
	{name: "internal/adopt/watch", imports: []string{
		"binlog", "binlog/*", "internal/support/extsort", "internal/readback/outboxread", "internal/kafka/kafkaread",
		"internal/mysql/jsonpath", "internal/mysql/mysqlconn", "internal/mysql/sqltoken", "internal/table/rowscan",
		"router",
	}},
	{name: "internal/adopt/takeover", imports: []string{
		"binlog", "binlog/*", "router", "internal/kafka/publisher", "internal/readback/outboxread", "internal/kafka/republish",
		"internal/adopt/watch", "internal/mysql/jsonpath", "internal/support/timetext", "config",
	}},
	{name: "internal/adopt/production", imports: []string{"config"}},
	{name: "internal/adopt/scaffold", imports: []string{
		"internal/adopt/production",
		"binlog", "binlog/*", "config", "router", "internal/table/outbox", "internal/mysql/mysqlsession",
		"internal/table/rowscan",
		"internal/mysql/mysqlconn", "internal/mysql/catalog", "internal/mysql/servercheck",
	}},
	{name: "internal/kafka/schemaregistry", imports: []string{"router", "internal/mysql/jsonpath"}},
	{name: "internal/tracing", imports: []string{"binlog", "binlog/*", "config", "router", "internal/kafka/publisher"}},
	{name: "internal/mysql/jsonpath", imports: []string{"binlog/*"}, pure: true},
	{name: "internal/readback/prefilter", imports: []string{"internal/support/spool"}},
	{name: "internal/support/extsort", imports: []string{"internal/support/spool"}},
	{name: "internal/support/certexpiry"},
	{name: "internal/support/controltoken"},
	{name: "internal/support/textfile"},
	{name: "internal/support/timearg", pure: true},
	{name: "internal/support/timetext", pure: true},
	{name: "internal/support/tracetext", pure: true},
	{name: "internal/kafka/conn", imports: []string{"internal/kafka/kerberos"}},
	{name: "internal/kafka/kerberos"},
	{name: "internal/kafka/republish", imports: []string{"router", "relay", "internal/kafka/publisher", "relay/kafkasink"}},
	{name: "internal/kafka/recordsize", imports: []string{"router", "internal/kafka/publisher/produce"}},
	{name: "internal/kafka/admin", pure: true},
	{name: "internal/kafka/newtopic"},
	{name: "internal/kafka/permission", imports: []string{"internal/kafka/conn"}},
	{name: "internal/kafka/stall", imports: []string{"router"}, pure: true},
	{name: "relay/hold", imports: []string{
		"binlog/gtid", "checkpoint", "router", "internal/kafka/stall", "internal/support/spool",
	}},
	{name: "internal/support/spool"},
	{name: "internal/kafka/txn", imports: []string{"internal/kafka/conn"}},
	{name: "internal/kafka/kafkaread", imports: []string{"internal/kafka/conn", "internal/support/spool"}},
	{name: "internal/table/trouble", imports: []string{"internal/mysql/mysqlconn", "internal/mysql/catalog"}},
	{name: "internal/table/naming", imports: []string{"binlog/*", "internal/mysql/catalog"}},
	{name: "internal/table/misfit", imports: []string{"router"}, pure: true},
	{name: "internal/table/rowid", imports: []string{"binlog/*"}},
	{name: "internal/table/rowscan", imports: []string{
		"binlog", "binlog/*", "internal/support/extsort", "internal/mysql/mysqlconn", "internal/mysql/catalog",
	}},
	{name: "internal/mysql/servercheck", imports: []string{
		"binlog/*", "internal/mysql/mysqlsession", "internal/mysql/mysqlconn",
	}},
	{name: "internal/mysql/binlogfile", imports: []string{"binlog/*", "internal/mysql/mysqlsession"}},
	{name: "internal/mysql/mysqlsession"},
	{name: "internal/mysql/mysqlconn", imports: []string{"internal/mysql/mysqlsession"}},
	{name: "internal/mysql/catalog", imports: []string{
		"binlog/*", "internal/mysql/mysqlconn", "internal/mysql/ddl", "internal/mysql/servercheck",
	}},
	{name: "internal/mysql/primary", imports: []string{
		"internal/mysql/mysqlconn", "internal/mysql/mysqlsession", "internal/mysql/servercheck",
	}},
	{name: "internal/mysql/lease", imports: []string{"internal/mysql/mysqlconn", "internal/mysql/mysqlsession"}},
	{name: "internal/mysql/ddl", imports: []string{
		"binlog/*", "internal/mysql/dml", "internal/mysql/sqltoken",
	}, pure: true},
	{name: "internal/mysql/dml", imports: []string{"internal/mysql/sqltoken"}, pure: true},
	{name: "internal/mysql/sqltoken", pure: true},
	{name: "internal/mysql/sqlname", pure: true},
	{name: "internal/problem", pure: true},
	{name: "internal/problem/checks", pure: true},
	{name: "internal/problem/display", pure: true},
	{name: "internal/support/quote", pure: true},
	{name: "internal/support/stable", pure: true},
	{name: "internal/support/async"},
	{name: "internal/support/backoff"},
	{name: "internal/support/tlsfault"},
	{name: "internal/support/redact", pure: true},
	{name: "internal/support/labels", pure: true},
	{name: "internal/problem/loss", pure: true},
	{name: "internal/problem/rowlist", pure: true},
	{name: "internal/testkit/imports"},
	{name: "internal/testkit/sandbox"},
	{name: "internal/testkit/fakemysql", imports: []string{"binlog/*"}},
	{name: "internal/testkit/*", imports: []string{"*"}},
}

// componentsAnd returns the packages that internal/app puts together, and some of its own.
func componentsAnd(layers ...string) []string {
	imports := []string{
		"snapshot", "binlog", "binlog/*", "router", "router/*", "checkpoint", "checkpoint/*", "relay", "relay/*", "config",
		"internal/adopt/*", "internal/cleanup/*", "internal/kafka/*", "internal/mysql/*", "internal/problem/*",
		"internal/readback/*", "internal/repair/*", "internal/status", "internal/support/*", "internal/table/*",
		"internal/wiring", "internal/resume", "internal/deadletter", "internal/deadletter/backlog",
		"internal/permit", "internal/repair/poisonread",
	}
	for _, layer := range layers {
		imports = append(imports, "internal/app/"+layer)
	}
	return imports
}

// utilities are small packages that any package of the daemon may import.
var utilities = []string{
	"internal/problem", "internal/problem/checks", "internal/problem/display", "internal/problem/rowlist",
	"internal/support/backoff", "internal/support/quote", "internal/mysql/sqlname", "internal/support/tlsfault",
	"internal/support/redact", "internal/support/labels", "internal/support/textfile", "internal/support/timearg",
	"internal/support/tracetext", "internal/support/stable",
	"internal/problem/loss", "internal/support/async", "internal/table/rowid", "internal/table/trouble",
	"internal/kafka/admin", "internal/cleanup", "internal/table/naming", "internal/kafka/recordsize",
	"internal/support/controltoken",
}

// groundFloor are packages that import nothing else of the project, not even the utilities, whatever their rules say.
const groundFloor = "internal/support/*"

// Repairs are built on reading back, so readers import no repairers, whatever their rules say.
const readers, repairers = "internal/readback/*", "internal/repair/*"

// notForProduction are packages that only tests, the demo and other programs of this repository use.
var notForProduction = []string{"relay/relaytest", "checkpoint/storetest", "internal/testkit/*", "examples/*"}

// impure are packages of the standard library and others that a pure package does without.
var impure = []string{
	"os", "os/*", "net", "net/*", "database/sql", "database/sql/*", "log", "log/*", "math/rand", "math/rand/*",
	"github.com/prometheus/*", "github.com/IBM/*",
}

// onlyIn are libraries that production packages use in one place.
var onlyIn = map[string][]string{
	"github.com/IBM/sarama":   {"internal/kafka/publisher", "internal/kafka/publisher/*", "checkpoint/kafkastore", "kit/inbox"},
	"github.com/spf13/cobra":  {"cmd/*"},
	"github.com/knadh/koanf/": {"config"},
}

// goMySQL is the MySQL driver. In production only mysqlconn imports it, with no exception for internal packages.
const goMySQL = "github.com/go-mysql-org/go-mysql/"

type listed struct {
	ImportPath string
	Imports    []string
}

func TestImports(t *testing.T) {
	t.Parallel()
	packages := list(t)
	if len(packages) < 10 {
		t.Fatalf("only %d packages were found", len(packages))
	}
	for _, p := range packages {
		for _, fault := range faultsOf(p) {
			t.Error(fault)
		}
	}
}

// deadcode, which make lint also runs, sees only the packages that the binary imports.
func TestTheBinaryImportsEveryPackageOfTheDaemon(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "list", "-pgo=off", "-tags=failpoints", "-deps", module+"/cmd/outbox-relay").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	imported := strings.Fields(string(out))

	for _, p := range list(t) {
		name := strings.TrimPrefix(p.ImportPath, module+"/")
		ofKit := name == "kit" || fits("kit/*", name)
		if !ofKit && !anyFits(notForProduction, name) && !slices.Contains(imported, p.ImportPath) {
			t.Errorf("nothing in the binary imports %s: delete it", name)
		}
	}
}

// TestFaultsAreFound sees that the check is able to fail.
func TestFaultsAreFound(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]listed{
		"upwards":                     {"outbox-relay/router", []string{"outbox-relay/relay"}},
		"across":                      {"outbox-relay/internal/kafka/publisher", []string{"outbox-relay/binlog"}},
		"the reader in the SQL layer": {"outbox-relay/internal/mysql/catalog", []string{"outbox-relay/binlog"}},
		"a leaf":                      {"outbox-relay/config", []string{"outbox-relay/router"}},
		"I/O in a pure one":           {"outbox-relay/binlog/jsonb", []string{"net/http"}},
		"a log in a pure one":         {"outbox-relay/router", []string{"log/slog"}},
		"tests in production":         {"outbox-relay/cmd/outbox-relay", []string{"outbox-relay/relay/relaytest"}},
		"tests in the wiring":         {"outbox-relay/internal/app", []string{"outbox-relay/internal/testkit/e2e"}},
		"records in cmd":              {"outbox-relay/cmd/outbox-relay", []string{"outbox-relay/relay/kafkasink"}},
		"a second publisher":          {"outbox-relay/relay", []string{"github.com/IBM/sarama"}},
		"a second MySQL client":       {"outbox-relay/internal/poll", []string{goMySQL + "mysql"}},
		"upwards in the wiring":       {"outbox-relay/internal/app/setup", []string{"outbox-relay/internal/app/check"}},
		"the deleter in a reader": {
			"outbox-relay/internal/readback/outboxread", []string{"outbox-relay/internal/cleanup/afterpublish"},
		},
		"a repair in a reader":   {"outbox-relay/internal/readback/verify", []string{"outbox-relay/internal/repair/replay"}},
		"above the ground floor": {"outbox-relay/internal/support/spool", []string{"outbox-relay/internal/problem"}},
		"a stranger":             {"outbox-relay/helpers", nil},
	} {
		if len(faultsOf(p)) == 0 {
			t.Errorf("%s: %s may not import %v, and nothing was found", name, p.ImportPath, p.Imports)
		}
	}
}

func list(t *testing.T) []listed {
	t.Helper()
	out, err := exec.Command("go", "list", "-json=ImportPath,Imports", module+"/...").Output()
	if err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, exit.Stderr)
		}
		t.Fatalf("go list: %v", err)
	}
	var packages []listed
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return packages
		} else if err != nil {
			t.Fatalf("go list: %v", err)
		}
		packages = append(packages, p)
	}
}

func faultsOf(p listed) (faults []string) {
	name := strings.TrimPrefix(p.ImportPath, module+"/")
	at := slices.IndexFunc(rules, func(r rule) bool { return fits(r.name, name) })
	if at < 0 {
		return []string{name + " is not in the table of packages: say what it may import"}
	}
	for _, imported := range p.Imports {
		if own, ok := strings.CutPrefix(imported, module+"/"); ok {
			if !anyFits(rules[at].imports, own) && (!anyFits(utilities, own) || fits("kit/*", name)) {
				faults = append(faults,
					fmt.Sprintf("%s imports %s, and may import of the project only %v", name, own, rules[at].imports))
			}
			if fits(groundFloor, name) && !fits(groundFloor, own) {
				faults = append(faults, fmt.Sprintf("%s imports %s, which is above it: move it to its user", name, own))
			}
			if fits(readers, name) && fits(repairers, own) {
				faults = append(faults, fmt.Sprintf("%s imports %s, which is built on it: move what they share", name, own))
			}
			if !anyFits(notForProduction, name) && anyFits(notForProduction, own) {
				faults = append(faults, fmt.Sprintf("%s imports %s, which is not for production", name, own))
			}
			continue
		}
		if rules[at].pure && anyFits(impure, imported) {
			faults = append(faults, fmt.Sprintf("%s imports %s, and has to do without I/O, log and metrics", name, imported))
		}
		if strings.HasPrefix(imported, goMySQL) && name != "internal/mysql/mysqlconn" && !fits("internal/testkit/*", name) {
			faults = append(faults, fmt.Sprintf("%s imports %s; use internal/mysql/mysqlconn", name, imported))
		}
		for library, places := range onlyIn {
			if strings.HasPrefix(imported, library) && !anyFits(append(places, "internal/*", "relay/relaytest"), name) &&
				!fits("examples/*", name) {
				faults = append(faults, fmt.Sprintf("%s imports %s, which only %v may", name, imported, places))
			}
		}
	}
	return faults
}

func anyFits(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return fits(p, name) })
}

// fits tells whether name is the pattern or, for one that ends in *, below it.
func fits(pattern, name string) bool {
	if dir, ok := strings.CutSuffix(pattern, "*"); ok {
		return strings.HasPrefix(name, dir) && name != path.Clean(dir)
	}
	return pattern == name
}
