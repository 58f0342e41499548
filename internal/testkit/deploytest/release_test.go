package deploytest

import (
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// clone is a clone of the repository's last commit. Uncommitted changes are not tested.
type clone struct {
	dir string
	env []string
}

func newClone(t *testing.T) clone {
	sandbox.NeedServers(t)
	if _, err := os.Stat(repository + "/.git"); err != nil {
		sandbox.Require(t, &sandbox.MissingError{Need: "the git history", For: "the release test"})
	}
	// The flags of this run stay, so that the build cache serves the clone too.
	flags := strings.TrimSpace(output(t, exec.Command("go", "env", "GOFLAGS")))
	env := append(os.Environ(), "GOFLAGS="+flags+" -buildvcs=true", "MAKEFLAGS=", "VERSION=", "TARGETS=")
	c := clone{t.TempDir(), env}
	c.run(t, "git", "clone", "--quiet", "--no-tags", "file://"+absolute(t, repository), ".")
	return c
}

func (c clone) run(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = c.dir, c.env
	return strings.TrimSpace(output(t, cmd))
}

// thisPlatform limits "make dist" to one target. Other targets would compile every dependency again.
const thisPlatform = "TARGETS=linux_" + runtime.GOARCH

// configureRelease replaces text in GoReleaser's configuration, and hides that change from git.
func (c clone) configureRelease(t *testing.T, pairs ...string) {
	t.Helper()
	config := c.dir + "/.goreleaser.yaml"
	write(t, config, replace(t, read(t, config), pairs...))
	c.run(t, "git", "update-index", "--assume-unchanged", ".goreleaser.yaml")
}

// expectInventory compares the SBOM and the notices in dir with the modules that the linker recorded in a binary.
func expectInventory(t *testing.T, binary, dir string) {
	t.Helper()
	info, err := buildinfo.ReadFile(binary)
	must(t, err)
	var sbom struct {
		Components []struct {
			Name, Version string
			Licenses      []struct{ License struct{ ID string } }
		}
	}
	must(t, json.Unmarshal([]byte(read(t, dir+"/outbox-relay.cdx.json")), &sbom))
	licences, notices := map[string]string{}, read(t, dir+"/THIRD-PARTY-NOTICES.txt")
	for _, c := range sbom.Components {
		licences[c.Name+"@"+c.Version] = fmt.Sprint(c.Licenses)
	}
	known := map[string]string{
		"stdlib": "[{{BSD-3-Clause}}]", "github.com/IBM/sarama": "[{{MIT}}]",
		"github.com/go-sql-driver/mysql": "[{{MPL-2.0}}]", "github.com/spf13/cobra": "[{{Apache-2.0}}]",
	}
	for _, m := range append(info.Deps, &debug.Module{Path: "stdlib", Version: "v" + info.GoVersion[2:]}) {
		name := m.Path + "@" + m.Version
		got := licences[name]
		if !strings.HasPrefix(got, cmp.Or(known[m.Path], "[{{")) || !strings.Contains(notices, "\n"+name+": ") {
			t.Errorf("%s has the licences %q in the SBOM, or no notice", name, got)
		}
	}
}

func TestTheWorkflowsPassActionlint(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob(repository + "/.github/workflows/*.yml")
	if len(files) == 0 {
		t.Fatal("no workflows: ", err)
	}
	program := sandbox.Program(t, "actionlint")
	cmd := exec.CommandContext(t.Context(), program, files...)
	cmd.Env = []string{"PATH=" + filepath.Dir(program)} // for shellcheck, if the package brings it
	output(t, cmd)
}

func TestInstalledBinariesRelay(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	commit := c.run(t, "git", "rev-parse", "HEAD")
	t.Run("go install", func(t *testing.T) {
		bin := t.TempDir()
		c.run(t, "env", "GOBIN="+bin, "go", "install", "./cmd/outbox-relay")
		contains(t, c.run(t, bin+"/outbox-relay", "--version"), "outbox-relay v0.0.0-", commit[:12]+", commit "+commit)
		o := newOutbox(t)
		runRelay(t, exec.Command(bin+"/outbox-relay", "run", "--config", o.config(t)))
		o.expectRelayed(t)
	})

	c.run(t, "git", "update-ref", "refs/tags/v1.2.3", "HEAD")
	expectInstalled := func(t *testing.T, binary, share string) {
		contains(t, c.run(t, binary, "--version"), "outbox-relay v1.2.3, commit "+commit)
		contains(t, c.run(t, "gzip", "-dc", share+"/man/man1/outbox-relay.1.gz"), "checkpoint set", `\-\-dry\-run`)
		contains(t, c.run(t, "bash", "-c", `. "$0" && complete -p`, share+"/bash-completion/completions/outbox-relay"),
			" outbox-relay")
		contains(t, read(t, share+"/fish/vendor_completions.d/outbox-relay.fish"), "complete -c outbox-relay")
	}
	t.Run("make install", func(t *testing.T) {
		root := t.TempDir() + "/a b"
		c.run(t, "make", "install", "DESTDIR="+root, "PREFIX=/opt")
		expectInstalled(t, root+"/opt/bin/outbox-relay", root+"/opt/share")
	})
	t.Run("make dist", func(t *testing.T) {
		if _, err := exec.LookPath("dpkg"); err != nil {
			sandbox.Require(t, &sandbox.MissingError{Need: "dpkg", For: "installing the package"})
		}
		c.run(t, "make", "dist", thisPlatform, "GORELEASER="+sandbox.Program(t, "goreleaser"))
		name, root := "outbox-relay_1.2.3_linux_"+runtime.GOARCH, t.TempDir()
		contains(t, c.run(t, "sh", "-c", "cd dist && sha256sum --check checksums.txt"),
			name+".tar.gz", name+".deb", name+".rpm", "outbox-relay.cdx.json", "THIRD-PARTY-NOTICES.txt")
		if archives := c.run(t, "sh", "-c", "cd dist && ls *.tar.gz"); archives != name+".tar.gz" {
			t.Errorf("want only one platform, got:\n%s", archives)
		}

		c.run(t, "tar", "-xzf", "dist/"+name+".tar.gz", "-C", root)
		expectInstalled(t, root+"/"+name+"/outbox-relay", root+"/"+name+"/share")
		expectInventory(t, root+"/"+name+"/outbox-relay", root+"/"+name)
		contains(t, read(t, root+"/"+name+"/deploy/helm/outbox-relay/prometheus-rules.yaml"), "OutboxRelayDown")
		expectMonitoringFiles(t, root+"/"+name+"/deploy")
		expectManualWithoutDeadLinks(t, root+"/"+name+"/docs")
		expectNoDeadLinks(t, root+"/"+name)
		contains(t, read(t, root+"/"+name+"/README.md"), "](docs/README.md)", "](LICENSE)")
		contains(t, read(t, root+"/"+name+"/docs/README.md"), "](../CHANGELOG.md)")
		if _, err := os.Stat(root + "/" + name + "/deploy/compose"); err == nil {
			t.Error("the tarball has the Compose playground, which does not work without the source")
		}

		write(t, c.dir+"/bin/release/linux-amd64", "")
		write(t, c.dir+"/bin/release/linux-arm64", "")
		c.run(t, "env", "VERSION=v1.2.3", "SOURCE_DATE=2000-01-01T00:00:00Z", "bin/release/tool", "image", "bin/release",
			"bin/image.tar")
		contains(t, c.run(t, "tar", "-xOf", "bin/image.tar", "index.json"), `"outbox-relay:1.2.3"`)

		write(t, root+"/var/lib/dpkg/status", "")
		must(t, os.Mkdir(root+"/var/lib/dpkg/updates", 0o755))
		c.run(t, "dpkg", "--root="+root, "--log="+os.DevNull, "--force-not-root,script-chrootless,bad-path",
			"--path-include=*", "--install", "dist/"+name+".deb")
		expectInstalled(t, root+"/usr/bin/outbox-relay", root+"/usr/share")
		expectInventory(t, root+"/usr/bin/outbox-relay", root+"/usr/share/doc/outbox-relay")
		contains(t, read(t, root+"/usr/share/zsh/vendor-completions/_outbox-relay"), "#compdef outbox-relay")
		expectMonitoringFiles(t, root+"/usr/share/outbox-relay")
		expectManualWithoutDeadLinks(t, root+"/usr/share/doc/outbox-relay")
		contains(t, read(t, c.dir+"/dist/"+name+".rpm"), "prometheus-rules.yaml\x00", "outbox-relay.json\x00")
		expectUnitRuns(t, root)
	})
}

func expectMonitoringFiles(t *testing.T, dir string) {
	t.Helper()
	contains(t, read(t, dir+"/prometheus-rules.yaml"), "alert: OutboxRelayDown")
	contains(t, read(t, dir+"/alertmanager.yaml"), "inhibit_rules:")
	contains(t, read(t, dir+"/grafana/outbox-relay.json"), `"panels"`)
}

func expectManualWithoutDeadLinks(t *testing.T, dir string) {
	t.Helper()
	contains(t, read(t, dir+"/runbook.md"), "OutboxRelayDown") // the alerts' runbook_url points here
	contains(t, read(t, dir+"/run/deploy.md"), "](checklist.md)")
	contains(t, read(t, dir+"/details/verifying.md"), "](../run/audit.md)")
	contains(t, read(t, dir+"/build/languages.md"), "](../files/kit/inbox/schema.sql)") // a step needs no clone
	expectNoDeadLinks(t, dir)
}

func expectNoDeadLinks(t *testing.T, dir string) {
	t.Helper()
	link := regexp.MustCompile(`\]\(([^):# ]+)[#)]`)
	must(t, filepath.WalkDir(dir, func(page string, _ os.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		for _, match := range link.FindAllStringSubmatch(read(t, page), -1) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), match[1])); err != nil {
				t.Errorf("%s has a dead link to %s", page, match[1])
			}
		}
		return nil
	}))
}

// expectUnitRuns runs the commands of the installed unit, and receives the notifications in systemd's place.
func expectUnitRuns(t *testing.T, root string) {
	unit := map[string]string{}
	for line := range strings.Lines(read(t, root+"/usr/lib/systemd/system/outbox-relay.service")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		unit[key] = strings.TrimPrefix(unit[key]+" && "+value, " && ") // systemd stops at a command that fails
	}
	o := newOutbox(t)
	socket, err := net.ListenPacket("unixgram", "@outbox-relay-"+o.name)
	must(t, err)
	defer socket.Close()
	messages := make(chan string, 1000) // the socket's own queue is short
	go func() {
		defer close(messages)
		socket.SetDeadline(time.Now().Add(10 * time.Minute))
		for buffer := make([]byte, 4096); ; {
			n, _, err := socket.ReadFrom(buffer)
			if err != nil {
				return
			}
			messages <- string(buffer[:n])
		}
	}()
	expect := func(prefix string) {
		for message := range messages {
			if strings.HasPrefix(message, prefix) {
				return
			}
		}
		t.Fatalf("no notification %q", prefix)
	}

	const installed = "/etc/outbox-relay/outbox-relay.yaml"
	config := o.config(t)
	argv := strings.Fields(replace(t, unit["ExecStart"], installed, config))
	cmd := exec.Command(root+argv[0], argv[1:]...)
	cmd.Env = []string{"NOTIFY_SOCKET=" + socket.LocalAddr().String(), "WATCHDOG_USEC=" + unit["WatchdogSec"] + "000000"}
	runtimeDir, err := os.MkdirTemp("", "run") //nolint:usetesting // t.TempDir is too long for a socket
	must(t, err)
	defer os.RemoveAll(runtimeDir)
	cmd.Env = append(cmd.Env, "RUNTIME_DIRECTORY="+runtimeDir)
	addr := runRelay(t, cmd)
	expect("READY=1")
	expect("WATCHDOG=1\nSTATUS=active")
	reload := func() *exec.Cmd {
		sh := exec.Command("/bin/sh", "-c", root+unit["ExecReload"])
		sh.Env = []string{"RUNTIME_DIRECTORY=" + runtimeDir, "MAINPID=" + strconv.Itoa(cmd.Process.Pid)}
		return sh
	}
	output(t, reload())
	reloaded := regexp.MustCompile(`config_reloads_total\{result="success".*\} 1`)
	sandbox.Eventually(t, "the reload", func() bool {
		metrics, _ := body(http.Get("http://" + addr + "/metrics"))
		return reloaded.Match(metrics)
	})
	write(t, config, "tables: [")
	if reload().Run() == nil {
		t.Error("the reload of an invalid file succeeds")
	}
	expect("WATCHDOG=1\nSTATUS=the last reload failed")
	o.expectRelayed(t)
}
