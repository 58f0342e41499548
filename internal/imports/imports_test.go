// Package imports_test keeps the table of which package may import which: data moves from the binlog to Kafka, and only the top knows all.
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

// rule says what a package may import from the project. Names are relative to the module; a name that ends in /* stands for all packages
// below it.
type rule struct {
	name    string
	imports []string
	pure    bool // no I/O, no log, no metrics
}

// rules holds every package of the project. The first rule that fits counts.
var rules = []rule{
	{name: "binlog", imports: []string{
		"binlog/*", "internal/ddl", "internal/dml", "internal/sqltoken", "internal/mysqlsession", "internal/servercheck",
	}},
	{name: "binlog/gtid", pure: true},
	{name: "binlog/*", imports: []string{"binlog/*", "internal/dml"}, pure: true},
	{name: "router", imports: []string{"binlog", "binlog/*", "router/debezium", "internal/jsonpath"}, pure: true},
	{name: "router/debezium", imports: []string{"binlog/*"}, pure: true},
	{name: "checkpoint", imports: []string{"binlog/gtid"}},
	{name: "checkpoint/kafkastore", imports: []string{"checkpoint", "internal/kafka/*", "internal/kafkaread"}},
	{name: "checkpoint/mysqlstore", imports: []string{"binlog", "binlog/gtid", "checkpoint", "internal/mysqlsession"}},
	{name: "checkpoint/*", imports: []string{"binlog/gtid", "checkpoint"}},
	{name: "snapshot", imports: []string{"binlog", "binlog/*", "checkpoint", "internal/rowscan"}},
	{name: "relay", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "snapshot", "internal/mark", "internal/poll", "internal/mysqlsession",
	}},
	{name: "relay/kafka", imports: []string{"router", "relay/kafka/produce", "internal/kafka/*", "internal/kafkaread"}},
	{name: "relay/kafka/produce"},
	{name: "relay/kafka/*", imports: []string{"internal/kafka/*"}},
	{name: "relay/kafkasink", imports: []string{
		"router", "relay", "relay/kafka", "relay/preflight", "checkpoint", "checkpoint/kafkastore", "internal/kafka/*",
	}},
	{name: "relay/stdout", imports: []string{"router"}},
	{name: "relay/fleet", imports: []string{"relay"}},
	{name: "relay/httpd", imports: []string{"relay"}},
	{name: "relay/preflight", imports: []string{
		"snapshot", "binlog", "binlog/*", "router", "checkpoint", "checkpoint/kafkastore", "relay/kafka",
		"internal/servercheck", "internal/mysqlsession",
	}},
	{name: "relay/relaytest"},
	{name: "examples/orders/internal/shop", imports: []string{"kit/*", "examples/*"}},
	{name: "examples/*", imports: []string{"kit/*", "examples/*", "internal/testkit/sandbox"}},
	{name: "kit"},
	{name: "kit/*", imports: []string{"kit/*"}},
	{name: "config", imports: []string{"binlog/gtid", "binlog/wildcard"}},
	{name: "config/fromdebezium", imports: []string{"binlog/wildcard", "router/debezium"}, pure: true},
	// cmd may import no publisher or sink, so no record passes through it.
	{name: "cmd/*", imports: []string{
		"binlog", "binlog/gtid", "router", "checkpoint", "checkpoint/*", "config", "config/*",
		"relay", "relay/fleet", "relay/httpd", "relay/preflight", "internal/app", "internal/redrive",
		"internal/outboxread", "internal/replay", "internal/verify", "internal/systemd",
	}},
	{name: "internal/app", imports: []string{
		"snapshot", "binlog", "binlog/*", "router", "router/*", "checkpoint", "checkpoint/*", "relay", "relay/*",
		"config", "internal/*",
	}},
	{name: "internal/redrive", imports: []string{
		"binlog", "binlog/*", "router", "relay", "relay/kafka", "relay/kafkasink", "internal/mark",
	}},
	{name: "internal/mark", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "internal/rowscan", "internal/servercheck", "internal/mysqlsession",
	}},
	{name: "internal/poll", imports: []string{
		"binlog", "binlog/*", "router", "internal/mark", "internal/mysqlsession", "internal/rowscan",
	}},
	{name: "internal/outboxread", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "snapshot", "relay",
		"internal/mark", "internal/rowscan", "internal/sqltoken",
	}},
	{name: "internal/replay", imports: []string{
		"binlog", "router", "relay", "relay/kafka", "relay/kafkasink", "internal/kafkaread", "internal/outboxread",
	}},
	{name: "internal/verify", imports: []string{
		"binlog", "binlog/*", "router", "checkpoint", "relay/kafka",
		"internal/extsort", "internal/kafkaread", "internal/outboxread", "internal/redrive", "internal/replay",
	}},
	{name: "internal/scaffold", imports: []string{
		"binlog", "binlog/*", "config", "router", "internal/mark", "internal/mysqlsession", "internal/rowscan",
	}},
	{name: "internal/schemaregistry", imports: []string{"router", "internal/jsonpath"}},
	{name: "internal/authtoken", imports: []string{"config", "internal/kafka/conn", "internal/mysqlsession"}},
	{name: "internal/systemd", imports: []string{"relay"}},
	{name: "internal/jsonpath", imports: []string{"binlog/*"}, pure: true},
	{name: "internal/extsort"},
	{name: "internal/textfile"},
	{name: "internal/timearg", pure: true},
	{name: "internal/kafka/*", imports: []string{"internal/kafka/conn"}},
	{name: "internal/kafkaread", imports: []string{"internal/kafka/conn"}},
	{name: "internal/rowscan", imports: []string{"binlog", "binlog/*", "internal/mysqlsession"}},
	{name: "internal/servercheck", imports: []string{"binlog/*", "internal/mysqlsession"}},
	{name: "internal/mysqlsession"},
	{name: "internal/ddl", imports: []string{"binlog/*", "internal/dml", "internal/sqltoken"}, pure: true},
	{name: "internal/dml", imports: []string{"internal/sqltoken"}, pure: true},
	{name: "internal/sqltoken", pure: true},
	{name: "internal/sqlname", pure: true},
	{name: "internal/quote", pure: true},
	{name: "internal/backoff"},
	{name: "internal/tlsfault"},
	{name: "internal/redact", pure: true},
	{name: "internal/labels", pure: true},
	{name: "internal/loss", pure: true},
	{name: "internal/imports"},
	{name: "internal/demo", imports: []string{"*"}},
	{name: "internal/testkit/sandbox"},
	{name: "internal/testkit/fakemysql", imports: []string{"binlog/*"}},
	{name: "internal/testkit/*", imports: []string{"*"}},
}

// utilities are leaf packages that any package of the daemon may import.
var utilities = []string{
	"internal/backoff", "internal/quote", "internal/sqlname", "internal/tlsfault", "internal/redact", "internal/labels",
	"internal/textfile", "internal/timearg", "internal/loss",
}

// notForProduction are packages that only tests, the demo and other programs of this repository use.
var notForProduction = []string{
	"relay/relaytest", "checkpoint/storetest", "internal/testkit/*", "internal/demo", "examples/*",
}

// impure are packages of the standard library and others that a pure package does without.
var impure = []string{"os", "os/*", "net", "net/*", "database/sql", "database/sql/*", "log", "log/*", "math/rand", "math/rand/*", "github.com/prometheus/*", "github.com/IBM/*"}

// onlyIn are libraries that production packages use in one place.
var onlyIn = map[string][]string{
	"github.com/IBM/sarama":             {"relay/kafka", "relay/kafka/*", "checkpoint/kafkastore", "kit/inbox"},
	"github.com/go-mysql-org/go-mysql/": {"binlog", "relay", "relay/preflight"}, // the handshake; never its reader
	"github.com/spf13/cobra":            {"cmd/*"},
	"github.com/knadh/koanf/":           {"config"},
}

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

// TestFaultsAreFound sees that the check is able to fail.
func TestFaultsAreFound(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]listed{
		"upwards":             {"outbox-relay/router", []string{"outbox-relay/relay"}},
		"across":              {"outbox-relay/relay/kafka", []string{"outbox-relay/binlog"}},
		"a leaf":              {"outbox-relay/config", []string{"outbox-relay/router"}},
		"I/O in a pure one":   {"outbox-relay/binlog/jsonb", []string{"net/http"}},
		"a log in a pure one": {"outbox-relay/router", []string{"log/slog"}},
		"tests in production": {"outbox-relay/cmd/outbox-relay", []string{"outbox-relay/relay/relaytest"}},
		"tests in the wiring": {"outbox-relay/internal/app", []string{"outbox-relay/internal/testkit/e2e"}},
		"records in cmd":      {"outbox-relay/cmd/outbox-relay", []string{"outbox-relay/relay/kafkasink"}},
		"a second publisher":  {"outbox-relay/relay", []string{"github.com/IBM/sarama"}},
		"a stranger":          {"outbox-relay/helpers", nil},
	} {
		if len(faultsOf(p)) == 0 {
			t.Errorf("%s: %s may not import %v, and nothing was found", name, p.ImportPath, p.Imports)
		}
	}
}

func list(t *testing.T) []listed {
	t.Helper()
	out, err := exec.Command("go", "list", "-pgo=off", "-json=ImportPath,Imports", module+"/...").Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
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
				faults = append(faults, fmt.Sprintf("%s imports %s, and may import of the project only %v", name, own, rules[at].imports))
			}
			if !anyFits(notForProduction, name) && anyFits(notForProduction, own) {
				faults = append(faults, fmt.Sprintf("%s imports %s, which is not for production", name, own))
			}
			continue
		}
		if rules[at].pure && anyFits(impure, imported) {
			faults = append(faults, fmt.Sprintf("%s imports %s, and has to do without I/O, log and metrics", name, imported))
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
