package deploytest

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

var (
	withSystemd = flag.Bool("systemd", false, "run the deb under systemd in a container")
	debianRoot  = flag.String("debian", "", "a Debian tree with systemd to copy, instead of running debootstrap")
)

// debian is a booted container that shares this host's network.
type debian struct{ root, pid string }

func bootContainer(t *testing.T) debian {
	if _, err := exec.LookPath("systemd-nspawn"); err != nil || os.Geteuid() != 0 {
		t.Skip("it needs root, and Debian's systemd-container and debootstrap")
	}
	c := debian{root: t.TempDir() + "/root"}
	if *debianRoot != "" {
		output(t, exec.Command("cp", "-a", *debianRoot, c.root))
	} else {
		output(t, exec.Command("debootstrap", "--variant=minbase", "--include=systemd,dbus", "bookworm", c.root))
	}
	for _, timer := range []string{"apt-daily", "apt-daily-upgrade"} {
		must(t, os.Symlink(os.DevNull, c.root+"/etc/systemd/system/"+timer+".timer"))
	}
	var log sandbox.Buffer
	cmd := exec.Command("systemd-nspawn", "-q", "-b", "-D", c.root, "--register=no", "--keep-unit", "--resolv-conf=off",
		"--console=passive", "--link-journal=no")
	cmd.Stdout, cmd.Stderr = &log, &log
	p := sandbox.RunProcess(t, cmd)
	t.Cleanup(func() {
		p.Signal(syscall.SIGTERM) // powers off
		<-p.Exited()
	})
	sandbox.Eventually(t, "the boot", func() bool {
		if !p.Running() {
			t.Skipf("this host does not permit the container: %s", log.String())
		}
		child, _ := exec.Command("pgrep", "-x", "systemd", "-P", fmt.Sprint(p.Pid())).Output()
		c.pid = strings.TrimSpace(string(child))
		return c.pid != "" && c.shell("systemctl is-active multi-user.target").Run() == nil
	})
	return c
}

func (c debian) shell(script string) *exec.Cmd {
	cmd := exec.Command("nsenter", "-t", c.pid, "-m", "-u", "-i", "-p", "-C", "bash", "-ec", "cd /root\n"+script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}
	return cmd
}

func TestTheDebUnderSystemd(t *testing.T) {
	if !*withSystemd {
		t.Skip(`it boots a container; run "make test-systemd"`)
	}
	c, source := bootContainer(t), newClone(t)
	source.configureRelease(t, "[deb, rpm]", "[deb]")
	for _, version := range []string{"1.2.3", "1.2.4"} {
		source.run(t, "make", "dist", thisPlatform, "VERSION=v"+version, "GORELEASER="+sandbox.Program(t, "goreleaser"))
		source.run(t, "cp", "dist/outbox-relay_"+version+"_linux_"+runtime.GOARCH+".deb", c.root+"/root/"+version+".deb")
	}
	run := func(script string) string {
		t.Helper()
		return output(t, c.shell("umask 027; trap 'journalctl -n 20 -u outbox-relay >&2' ERR\n"+script))
	}
	o := newOutbox(t)
	firstBlock := func(page, heading string) string {
		_, text, _ := strings.Cut(read(t, repository+"/docs/run/"+page), heading)
		return strings.TrimPrefix(strings.Split(text, "```")[1], "sh")
	}
	brokers := o.kafka.Addrs()[0] + " --set http.address=" + sandbox.ReserveAddr(t)
	const secret = "/etc/outbox-relay/mysql.secret"
	run("dpkg -i 1.2.3.deb; (umask 077; echo relay > " + secret + ")")
	run(fmt.Sprintf("outbox-relay init %s --mysql mysql://relay@%s --brokers %s --set source.password_file=%s > %s",
		o.table, o.servers[0].Addr(), brokers, secret, serviceConfig))
	run("install /usr/bin/outbox-relay /usr/local/bin") // as "make install" does; the upgrade below must not run it
	run("touch /etc/outbox-relay/admin.properties; chmod 750 /etc/outbox-relay")
	run(firstBlock("checklist.md", "Run it as a service"))
	run("test ! -e /etc/outbox-relay/admin.properties")
	o.expectRelayed(t)
	run(firstBlock("deploy.md", "## systemd"))
	run("systemctl reload outbox-relay")

	run("cp " + serviceConfig + " good.yaml; echo 'limits: {row: 2MiB}' >> " + serviceConfig)
	if c.shell("systemctl reload outbox-relay").Run() == nil {
		t.Error("a reload that needs a restart succeeds")
	}
	contains(t, run("outbox-relay status"), "these keys need a restart:", "limits.row")
	run("cp good.yaml " + serviceConfig + "; systemctl reload outbox-relay")

	run("systemctl kill -s KILL outbox-relay")
	o.expectRelayed(t)
	contains(t, run("systemctl show -p NRestarts outbox-relay"), "NRestarts=1")

	// Root finds the token that the restarted service has made, and another user cannot read it.
	run("outbox-relay pause; outbox-relay resume; install -m 644 " + serviceConfig + " /run/readable.yaml")
	contains(t, run("cd /; ! setpriv --reuid=65534 --regid=65534 --clear-groups "+
		"outbox-relay pause --config /run/readable.yaml 2>&1"), "only the relay's own user and root")

	// The shell edits the stopped service's checkpoint, and the service can still read it.
	contains(t, run("systemctl stop outbox-relay; outbox-relay checkpoint set ''"), "/var/lib/outbox-relay/")
	// init refers to a password that it was not given as a file, and the unit provides it.
	contains(t, run(fmt.Sprintf("outbox-relay init %s --mysql mysql://relay:relay@%s --brokers %s | tee %s",
		o.table, o.servers[0].Addr(), brokers, serviceConfig)), "${env:MYSQL_PASSWORD}")
	run("(umask 077; echo MYSQL_PASSWORD=relay > /etc/outbox-relay/environment); systemctl start outbox-relay")
	o.expectRelayed(t)

	run("cp good.yaml " + serviceConfig + "; dpkg -i 1.2.4.deb; outbox-relay status --wait 60s")
	contains(t, run("journalctl -u outbox-relay"), "version=v1.2.4")
	o.expectRelayed(t)
}

const serviceConfig = "/etc/outbox-relay/outbox-relay.yaml"
