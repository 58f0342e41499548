// Package imports_test checks which package may import which. Names are relative to the module, and a name that ends in
// /* stands for all packages below it.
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

// floors has every package of the daemon. A package may import from its own floor and from the floors below it.
var floors = [][]string{
	9: {"cmd/*"},
	8: appOrder,
	7: {"relay", "relay/hold", "relay/standby", "internal/repair/*", "internal/adopt/*"},
	6: {"internal/readback/*"},
	5: {
		"internal/status", "internal/status/stored", "internal/poll", "internal/cleanup",
		"internal/cleanup/afterpublish", "internal/deadletter", "internal/deadletter/backlog",
	},
	4: {
		"binlog", "binlog/internal/*", "internal/snapshot", "internal/resume", "internal/table/*", "internal/permit",
		"internal/tracing",
	},
	3: {
		"internal/mysql/*", "internal/kafka/*", "checkpoint/filestore", "checkpoint/kafkastore",
		"checkpoint/mysqlstore",
	},
	2: {
		"binlog/*", "internal/mysql/ddl", "internal/mysql/jsonpath", "internal/table/rowid", "router", "router/*",
		"config", "config/*", "checkpoint", "internal/poison", "internal/sink", "internal/sink/*",
	},
	1: {
		"internal/support/*", "internal/problem", "internal/problem/*", "internal/mysql/sqlname",
		"internal/mysql/sqltoken", "internal/mysql/dml",
	},
}

// appOrder has the packages that assemble the daemon. Each may import only those before it.
var appOrder = []string{
	"internal/app/systemd", "internal/app/httpd", "internal/app/preflight", "internal/app/authtoken",
	"internal/app/setup", "internal/app/inspect", "internal/app/start", "internal/app/check", "internal/app/edit",
	"internal/app/operate", "internal/app/failpoints", "internal/app",
}

// ban forbids imports that the floors would allow.
type ban struct {
	in, except []string // the importing packages
	of, but    []string // the imported packages
	reason     string
}

var (
	all      = []string{"*"}
	assembly = []string{"cmd/*", "internal/app", "internal/app/*"}
	kit      = []string{"kit", "kit/*"}
)

var bans = []ban{
	{
		in: all, except: slices.Concat(assembly, notForProduction), of: []string{"relay"},
		reason: "only internal/app and cmd run the engine; move what they share below it",
	},
	{
		in: all, except: slices.Concat(assembly, notForProduction, []string{"relay"}),
		of: []string{"relay/hold", "relay/standby"}, reason: "it is a part of the engine",
	},
	{
		in: []string{"relay", "relay/*"}, of: []string{"config", "config/*"},
		reason: "the engine must stay testable without a configuration",
	},
	{
		in: []string{"relay", "relay/*"}, except: notForProduction,
		of:     []string{"internal/kafka/publisher", "internal/kafka/publisher/*", "internal/sink/*"},
		reason: "the engine knows its sink only as a sink.Sink",
	},
	{
		in: []string{"config"}, of: []string{"router", "router/*", "checkpoint", "internal/poison", "internal/sink"},
		reason: "the configuration knows no component; convert it in internal/app/setup",
	},
	{
		in:     []string{"cmd/*"},
		of:     []string{"internal/kafka/publisher", "internal/kafka/publisher/*", "internal/sink/*", "relay/hold"},
		reason: "no record may pass through cmd",
	},
	{
		in:     []string{"internal/readback/*"},
		except: []string{"internal/readback/verify", "internal/readback/auditing", "internal/readback/sweep"},
		of:     []string{"internal/cleanup/afterpublish", "internal/readback/sweep"},
		reason: "a reader must not be able to delete rows",
	},
	{
		in: []string{"internal/readback/*"}, of: []string{"internal/repair/*"},
		reason: "repairs are built on reading back; move what they share",
	},
	{
		in: []string{"internal/support/*"}, of: all, but: []string{"internal/support/*"},
		reason: "a support package knows nothing of the project; move it to its user",
	},
	{in: all, except: notForProduction, of: notForProduction, reason: "it is not for production"},
	{
		in: []string{"relay/relaytest", "internal/testkit/sandbox"}, of: all,
		but:    []string{"internal/support/*", "internal/mysql/sqlname"},
		reason: "a test's servers and expectations must not depend on the code under test",
	},
	{
		in: []string{"internal/testkit/fakemysql"}, of: all, but: []string{"binlog/*", "internal/support/*"},
		reason: "the fake server shares only the binlog's format with the daemon",
	},
	{
		in: kit, of: all, but: []string{"kit/*", "internal/support/stable"},
		reason: "the kit shares no code with the daemon",
	},
	{
		in: all, except: slices.Concat(kit, []string{"examples/*", "internal/testkit/*"}), of: kit,
		reason: "the daemon shares no code with the kit",
	},
	{
		in: []string{"examples/*"}, of: all,
		but: []string{
			"kit/*", "examples/*", "internal/support/*", "internal/testkit/sandbox", "internal/testkit/otlptest",
		},
		reason: "an example is built on the kit",
	},
	{
		in: []string{"examples/orders/internal/shop"}, of: []string{"internal/testkit/*"},
		reason: "users copy the shop",
	},
}

// notForProduction are packages that only tests, the demo and other programs of this repository use.
var notForProduction = []string{"relay/relaytest", "checkpoint/storetest", "internal/testkit/*", "examples/*"}

// pure are the packages that do without I/O, logs and metrics.
var pure = []string{
	"binlog/event", "binlog/gtid", "binlog/jsonb", "binlog/value", "binlog/value/*", "binlog/wildcard",
	"binlog/internal/layouts", "router", "router/debezium", "config/fromdebezium", "internal/cleanup",
	"internal/deadletter", "internal/kafka/admin", "internal/permit", "internal/poison", "internal/problem",
	"internal/problem/*", "internal/repair/fix", "internal/resume", "internal/sink", "internal/status/stored",
	"internal/mysql/ddl", "internal/mysql/dml", "internal/mysql/jsonpath", "internal/mysql/sqlname",
	"internal/mysql/sqltoken", "internal/table/gaps", "internal/table/misfit", "internal/table/rowdiff",
	"internal/table/rulehistory", "internal/support/labels", "internal/support/quote", "internal/support/redact",
	"internal/support/stable", "internal/support/timearg", "internal/support/timetext", "internal/support/tracetext",
}

// impure are packages of the standard library and others that a pure package does without.
var impure = []string{
	"os", "os/*", "net", "net/*", "database/sql", "database/sql/*", "log", "log/*", "math/rand", "math/rand/*",
	"github.com/prometheus/*", "github.com/IBM/*",
}

// onlyIn are libraries that have one place outside internal, the examples and relaytest.
var onlyIn = map[string][]string{
	"github.com/IBM/sarama":   {"checkpoint/kafkastore", "kit/inbox"},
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
		if ofDaemon(name) && !slices.Contains(imported, p.ImportPath) {
			t.Errorf("nothing in the binary imports %s: delete it", name)
		}
	}
}

// TestFaultsAreFound sees that the check is able to fail.
func TestFaultsAreFound(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ in, imported, want string }{
		"upwards":                     {"router", "relay", "on floor 7"},
		"across":                      {"internal/kafka/publisher", "binlog", "on floor 4"},
		"the reader in the SQL layer": {"internal/mysql/catalog", "binlog", "on floor 4"},
		"a client in a parser":        {"internal/mysql/ddl", "internal/mysql/mysqlconn", "on floor 3"},
		"the wire in a decoder":       {"binlog/event", "binlog/internal/wire", "on floor 4"},
		"the engine on its floor":     {"internal/repair/fix", "relay", "run the engine"},
		"the engine in its part":      {"relay/standby", "relay", "run the engine"},
		"a part of the engine":        {"internal/repair/replay", "relay/hold", "part of the engine"},
		"a configured engine":         {"relay", "config", "without a configuration"},
		"the publisher in the engine": {"relay", "internal/kafka/publisher", "only as a sink.Sink"},
		"a leaf":                      {"config", "router", "knows no component"},
		"I/O in a pure one":           {"binlog/jsonb", "net/http", "without I/O"},
		"a log in a pure one":         {"router", "log/slog", "without I/O"},
		"tests in production":         {"cmd/outbox-relay", "relay/relaytest", "not for production"},
		"tests in the wiring":         {"internal/app", "internal/testkit/e2e", "not for production"},
		"the daemon in its oracle":    {"relay/relaytest", "router", "code under test"},
		"the reader in its server":    {"internal/testkit/fakemysql", "binlog", "the fake server"},
		"records in cmd":              {"cmd/outbox-relay", "internal/kafka/publisher", "no record"},
		"a sink in cmd":               {"cmd/outbox-relay", "internal/sink/stdout", "no record"},
		"a second publisher":          {"relay", "github.com/IBM/sarama", "which only"},
		"flags outside cmd":           {"config", "github.com/spf13/cobra", "which only"},
		"a second loader":             {"cmd/outbox-relay", "github.com/knadh/koanf/v2", "which only"},
		"a second MySQL client":       {"internal/poll", goMySQL + "mysql", "use internal/mysql/mysqlconn"},
		"upwards in the wiring":       {"internal/app/setup", "internal/app/check", "comes after it"},
		"the deleter in a reader":     {"internal/readback/outboxread", "internal/cleanup/afterpublish", "delete rows"},
		"a repair in a reader":        {"internal/readback/verify", "internal/repair/replay", "built on reading"},
		"above the ground floor":      {"internal/support/spool", "internal/problem", "a support package"},
		"the daemon in the kit":       {"kit/outbox", "internal/support/quote", "the kit shares"},
		"the kit in the daemon":       {"internal/app", "kit/outbox", "the daemon shares"},
		"the daemon in an example":    {"examples/orders", "router", "built on the kit"},
		"tests in the shop":           {"examples/orders/internal/shop", "internal/testkit/sandbox", "users copy"},
		"a stranger":                  {"helpers", "fmt", "on no floor"},
		"a stranger in the wiring":    {"internal/app/helpers", "fmt", "on no floor"},
	} {
		p := listed{module + "/" + c.in, []string{c.imported}}
		top, _, _ := strings.Cut(c.imported, "/")
		if !slices.Contains([]string{"fmt", "log", "net", "github.com"}, top) {
			p.Imports[0] = module + "/" + c.imported
		}
		if faults := faultsOf(p); !strings.Contains(strings.Join(faults, "\n"), c.want) {
			t.Errorf("%s: %s may not import %s (%s), and the faults are %q", name, c.in, c.imported, c.want, faults)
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
	if ofDaemon(name) && floorOf(name) == 0 {
		return []string{name + " is on no floor: add it to the table"}
	}

	for _, imported := range p.Imports {
		imported, own := strings.CutPrefix(imported, module+"/")
		objections := objectionsToLibrary
		if own {
			objections = objectionsToPackage
		}
		for _, reason := range objections(name, imported) {
			faults = append(faults, fmt.Sprintf("%s imports %s: %s", name, imported, reason))
		}
	}
	return faults
}

// objectionsToPackage returns the reasons why name may not import another package of the project.
func objectionsToPackage(name, imported string) (reasons []string) {
	if from, to := floorOf(name), floorOf(imported); ofDaemon(name) && to > from {
		reasons = append(reasons, fmt.Sprintf("it is on floor %d, above floor %d", to, from))
	}
	if at := slices.Index(appOrder, name); at >= 0 && slices.Index(appOrder, imported) > at {
		reasons = append(reasons, "it comes after it in the order of internal/app")
	}
	for _, b := range bans {
		if anyFits(b.in, name) && !anyFits(b.except, name) && anyFits(b.of, imported) && !anyFits(b.but, imported) {
			reasons = append(reasons, b.reason)
		}
	}
	return reasons
}

// objectionsToLibrary returns the reasons why name may not import a package from outside the project.
func objectionsToLibrary(name, imported string) (reasons []string) {
	if anyFits(pure, name) && anyFits(impure, imported) {
		reasons = append(reasons, "a pure package does without I/O, logs and metrics")
	}
	if strings.HasPrefix(imported, goMySQL) && name != "internal/mysql/mysqlconn" && !fits("internal/testkit/*", name) {
		reasons = append(reasons, "use internal/mysql/mysqlconn")
	}
	for library, places := range onlyIn {
		places = slices.Concat(places, []string{"internal/*", "relay/relaytest", "examples/*"})
		if strings.HasPrefix(imported, library) && !anyFits(places, name) {
			reasons = append(reasons, fmt.Sprintf("it is a library which only %v may use", places))
		}
	}
	return reasons
}

func ofDaemon(name string) bool { return !anyFits(kit, name) && !anyFits(notForProduction, name) }

// floorOf returns the floor of a package, or 0 if it has none. An exact name takes precedence over a pattern. If
// several patterns match, the highest floor wins.
func floorOf(name string) int {
	if floor := slices.IndexFunc(floors, func(names []string) bool { return slices.Contains(names, name) }); floor > 0 {
		return floor
	}
	for floor, patterns := range slices.Backward(floors) {
		if anyFits(patterns, name) {
			return floor
		}
	}
	return 0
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
