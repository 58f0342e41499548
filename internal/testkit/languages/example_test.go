package languages

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

var built = flag.Bool("built", false, `"make examples" has installed the examples' dependencies`)

const repository = "../../.."

// example says how to run one language's programs. Its paths and shell commands are relative to its directory.
type example struct {
	name        string
	databaseURL string // a format for the address and the database
	writer      string
	consumer    string

	sources      []string // what a copy needs
	dependencies string   // what a copy can share
	compile      string   // rebuilds the consumer
	consumerFile string
	claim        string // the expression in consumerFile that deduplicates
	alwaysNew    string // its replacement
}

const java = "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp 'target/classes:target/dependency/*' "

var python = example{
	name:         "python",
	databaseURL:  "mysql+pymysql://shop:playground@%s/%s",
	writer:       ".venv/bin/python writer.py",
	consumer:     ".venv/bin/python consumer.py",
	sources:      []string{"consumer.py", "database.py"},
	dependencies: ".venv",
	consumerFile: "consumer.py",
	claim:        "claim(session, message)",
	alwaysNew:    "True",
}

var examples = []example{
	{
		name:         "java",
		databaseURL:  "jdbc:mysql://%s/%s?user=shop&password=playground",
		writer:       java + "shop.Writer",
		consumer:     java + "shop.Consumer",
		sources:      []string{"src"},
		dependencies: "target/dependency",
		compile:      "javac -cp 'target/dependency/*' -d target/classes src/main/java/shop/*.java",
		consumerFile: "src/main/java/shop/Consumer.java",
		claim:        "claim(em, record)",
		alwaysNew:    "true",
	},
	python,
	{
		name:         "node",
		databaseURL:  "mysql://shop:playground@%s/%s",
		writer:       "npm run writer",
		consumer:     "node src/consumer.ts", // killing npm would leave its child running
		sources:      []string{"src", "package.json"},
		dependencies: "node_modules",
		consumerFile: "src/consumer.ts",
		claim:        "await claim(tx, message)",
		alwaysNew:    "true",
	},
}

func (e example) dir() string { return filepath.Join(repository, "examples", e.name) }

// withoutDeduplication returns a directory with a copy of the consumer that takes every record for a new event.
func (e example) withoutDeduplication(t *testing.T) string {
	dir := t.TempDir()
	for _, source := range e.sources {
		run(t, exec.Command("cp", "-R", filepath.Join(e.dir(), source), dir))
	}
	shared, err := filepath.Abs(filepath.Join(e.dir(), e.dependencies))
	sandbox.Require(t, err)
	link := filepath.Join(dir, e.dependencies)
	sandbox.Require(t, os.MkdirAll(filepath.Dir(link), 0o755))
	sandbox.Require(t, os.Symlink(shared, link))

	file := filepath.Join(dir, e.consumerFile)
	before, after, found := strings.Cut(read(t, file), e.claim)
	if !found {
		t.Fatalf("%s lacks %q", e.consumerFile, e.claim)
	}
	sandbox.Require(t, os.WriteFile(file, []byte(before+e.alwaysNew+after), 0o644))
	if e.compile != "" {
		run(t, shell(dir, e.compile))
	}
	return dir
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	sandbox.Require(t, err)
	return string(text)
}

func shell(dir, command string, env ...string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", "exec "+command)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	return cmd
}

// start starts a program, and shows its output if the test fails.
func start(t *testing.T, cmd *exec.Cmd) *sandbox.Process {
	t.Helper()
	var output sandbox.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s:\n%s", cmd, output.String())
		}
	})
	return sandbox.RunProcess(t, cmd)
}

func run(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	sandbox.Require(t, start(t, cmd).Wait())
}

// await waits for something that the process must stay alive to do.
func await(t *testing.T, p *sandbox.Process, what string, done func() bool) {
	t.Helper()
	sandbox.Eventually(t, what, func() bool {
		if !p.Running() {
			t.Fatalf("%s ended before %s", p.Cmd, what)
		}
		return done()
	})
}
