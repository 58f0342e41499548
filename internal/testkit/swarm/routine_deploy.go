package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"outbox-relay/internal/testkit/sandbox"
)

// install chooses the binary of later commands and instances.
func (e *episode) install(binary string) {
	must(os.RemoveAll(e.path("outbox-relay")))
	must(os.Symlink(binary, e.path("outbox-relay")))
}

func (e *episode) command(arguments string) *exec.Cmd {
	host := instance{dir: e.dir}
	cmd := host.command(e.ctx, "outbox-relay "+arguments)
	cmd.Env = append(cmd.Env, "TMPDIR="+e.path(spoolDir))
	return cmd
}

// output runs a command of the relay, which must succeed.
func (e *episode) output(arguments string) string {
	var stderr strings.Builder
	cmd := e.command(arguments)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	name, _, _ := strings.Cut(arguments, " ")
	e.writeFile(name+".out", out)
	if err != nil {
		e.fail(name+" fails", fmt.Sprintf("%v: %s%s", err, out, &stderr))
	}
	return string(out)
}

var (
	failedCheck = regexp.MustCompile(`(?m)^  failed .*(\n {16}.*)*`) // with its wrapped lines
	timedOut    = regexp.MustCompile(`in time|timed out|i/o timeout|deadline exceeded`)
)

// check must pass. It is repeated only if a server was too slow, which on an overloaded machine is the truth.
func (e *episode) check() {
	e.await("check", func() string {
		out, err := e.command("check").CombinedOutput()
		e.writeFile("check.out", out)
		failures := strings.Join(failedCheck.FindAllString(string(out), -1), "\n")
		if err != nil && !timedOut.MatchString(failures) {
			e.fail("check fails", fmt.Sprintf("%v: %s", err, failures))
		}
		return failures
	})
}

// startInstance adds an instance and waits until it is ready. Like a new pod, it has another address than the last.
func (e *episode) startInstance() {
	e.starts++
	address := e.prometheus.targets[e.starts%len(e.prometheus.targets)]
	in := &instance{dir: e.dir, name: fmt.Sprintf("relay%02d", e.starts), starts: 1}
	in.Daemon = get(sandbox.StartDaemon(e.command("run --set http.address="+address), in.logFile()))
	e.Cleanup(in.Kill)
	e.instances = append(e.instances, in)
	e.await("a new instance", func() string {
		st := in.status(e.ctx)
		return unless(st.Ready, in.name+" is not ready: "+st.Reason)
	})
}

func (e *episode) stopInstance(in *instance) {
	e.Logf("stopping %s", in.name)
	must(in.Stop(e.ctx))
	e.inspectLog(in)
	if in.ExitCode() != 0 {
		e.fail("a stop fails", fmt.Sprintf("%s exits with %d", in.name, in.ExitCode()))
	}
	e.instances = slices.DeleteFunc(e.instances, func(other *instance) bool { return other == in })
}

// standbyFirst returns the instances in the order in which the manual changes them.
func (e *episode) standbyFirst() []*instance {
	var active int
	e.await("an active instance", func() string {
		active = slices.IndexFunc(e.instances, func(in *instance) bool { return in.status(e.ctx).Role == "active" })
		return unless(active >= 0, "none is active")
	})
	return slices.Concat(e.instances[active+1:], e.instances[:active+1])
}

// rollOut replaces the instances one by one. As in the chart, an old one stops once its replacement is ready.
func (e *episode) rollOut() {
	for _, old := range e.standbyFirst() {
		e.startInstance()
		e.stopInstance(old)
	}
}

func (e *episode) reload() {
	for _, in := range e.standbyFirst() {
		var before string
		e.await("the count of reloads", func() string {
			before = in.reloads(e.ctx, "success")
			return unless(before != "", in.name+" does not show it")
		})
		in.Signal(syscall.SIGHUP)
		e.await("a reload", func() string {
			now := in.reloads(e.ctx, "success")
			return unless(now != "" && now != before, in.name+" has not reloaded")
		})
	}
}

// deployRules puts changed rules into effect.
func (e *episode) deployRules() {
	e.prepare()
	e.applyRules()
}

func (e *episode) applyRules() {
	if e.plan.is("deploy", "reload") {
		e.reload()
	} else {
		e.rollOut()
	}
}

// deployBinary changes the version, and neither the configuration nor the privileges.
func (e *episode) deployBinary(binary string) {
	e.install(binary)
	e.check()
	e.rollOut()
}
