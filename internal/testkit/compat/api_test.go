package compat

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"

// Only the kit is a library, so the other packages may change their names.
func TestExportedGoNamesOfTheKit(t *testing.T) {
	t.Parallel()
	const kit = "outbox-relay/kit" // with -m, apidiff loads every package under this path
	for _, released := range since(t, second) {
		t.Run(released.name, func(t *testing.T) {
			t.Parallel()
			export := filepath.Join(t.TempDir(), "released.api")
			run(t, released.dir, "go", "run", apidiff, "-m", "-w", export, kit)
			changes := run(t, current.dir, "go", "run", apidiff, "-m", "-incompatible", export, kit)
			if changes != "" {
				t.Errorf("incompatible changes:\n%s", changes)
			}
		})
	}
}

var (
	flagLine    = regexp.MustCompile(`(?m)^ +(-\w, )?(--[\w-]+(?: \w+)?)  .*?(\(default "[^"]*"\))?$`)
	commandLine = regexp.MustCompile(`(?m)^  ([a-z-]+) `)

	// continuation begins a further line of a flag's description. The default is at the end of the last line.
	continuation = regexp.MustCompile(`\n {9,}`)
)

func TestCommandsAndFlags(t *testing.T) {
	t.Parallel()
	wantKept(t, releases, 90, func(b *build, s surface) {
		var visit func(command string)
		visit = func(command string) {
			args := strings.Fields(command + " --help")
			if command == "" {
				args = []string{"help", "all"} // a release without it prints its --help, which lists every command
			}
			_, help, _ := strings.Cut(run(t, "", b.binary, args...), "\nUsage:")
			for _, m := range flagLine.FindAllStringSubmatch(continuation.ReplaceAllString(help, " "), -1) {
				s.add("flag", command, m[2], m[3])
				if m[1] != "" { // a flag may gain a short form
					s.add("short flag", command, m[1], m[2])
				}
			}
			list, _, _ := strings.Cut(help, "\nFlags:")
			for _, m := range commandLine.FindAllStringSubmatch(list, -1) {
				if m[1] != "outbox-relay" && strings.Contains(help, " [command]") { // not a usage line or an example
					visit(command + " " + m[1])
				}
			}
		}
		visit("")
	})
}

// What the release prints has every key with its default.
// changedDefault matches the keys whose new defaults the changelog announces.
var changedDefault = regexp.MustCompile(`kafka\.(compression|create_topics\.replication_factor)$|cloudevents\.id$`)

func TestConfigurationKeysAndDefaults(t *testing.T) {
	t.Parallel()
	const least = `
source: {user: relay}
sources: [{name: a, address: "db:3306"}]
kafka: {brokers: ["k:9092"]}
tables: [{table: a.a}, {table: a.b, preset: debezium}, {table: a.c, preset: cloudevents}]
`
	effective := func(t *testing.T, b *build, text string) string {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "outbox-relay.yaml"), []byte(text), 0o600))
		return run(t, dir, b.binary, "config", "print")
	}
	eachRelease(t, func(t *testing.T, released *build) {
		printed := effective(t, released, least)
		files := []string{least, printed, run(t, "", released.binary, "config", "example")}
		if released != first {
			files = append(files, strings.Replace(least, "{user: relay}", "{user: relay, mode: poll}", 1))
		}
		wantKept(t, []*build{released}, 300, func(b *build, s surface) {
			for i, text := range files {
				var tree any
				must(t, yaml.Unmarshal([]byte(effective(t, b, text)), &tree))
				leaves("", tree, func(path string, value any) {
					// A changed default must still be kept by the files that write it out, such as the printed one.
					if !changedDefault.MatchString(path) || text == printed {
						s.add("configuration", i, path, value)
					}
				})
			}
		})
	})
}

// productionSource returns the text of the project's Go files that are in the binary or the kit.
func productionSource(t *testing.T, b *build) string {
	t.Helper()
	const format = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	var all strings.Builder
	list := []string{"list", "-pgo=off", "-deps", "-f", format, "./cmd/..."}
	if b != first {
		list = append(list, "./kit/...")
	}
	for path := range strings.Lines(run(t, b.dir, "go", list...)) {
		if strings.Contains(path, "/config/fromdebezium/") { // its fields are Debezium's, which the relay only reads
			continue
		}
		text, err := os.ReadFile(strings.TrimSpace(path))
		must(t, err)
		all.Write(text)
	}
	return all.String()
}

// leaves calls f for each scalar of decoded JSON or YAML.
func leaves(path string, tree any, f func(path string, value any)) {
	switch tree := tree.(type) {
	case map[string]any:
		for key, value := range tree {
			leaves(path+"."+key, value, f)
		}
	case []any:
		for _, value := range tree {
			leaves(path+"[]", value, f)
		}
	case nil:
	default:
		f(path, tree)
	}
}
