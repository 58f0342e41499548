package sandbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"outbox-relay/internal/support/quote"
)

// Host is a machine in a Network, with its own address, host name and TCP stack. Its sockets outlive its programs, as
// they do on a real machine. The methods take servers as host:port, and end the test if they fail.
//
// A packet is always dropped in the namespace that receives it. A rule in the sender's namespace would return an error
// to the sender's TCP stack, which a broken network does not do.
type Host struct {
	// IP is the host's address. The test can reach that address during every fault except Unplug.
	IP string

	tb     TB
	name   string   // also the name of the host's port on the bridge, and of its nftables table in both namespaces
	keeper *Process // keeps the namespaces alive
	dir    string
}

// RunHost adds a host to the network, and removes the host when the test ends.
func (n *Network) RunHost(tb TB) *Host {
	tb.Helper()
	h := &Host{IP: n.newIP(), tb: tb}
	h.name = "h" + strings.ReplaceAll(h.IP, ".", "-")

	var err error
	h.dir, err = newFolder("host")
	Require(tb, err)
	tb.Cleanup(func() { _ = removeFolder(h.dir) })

	// The name is printed once the namespaces exist. Before that, nsenter would enter those of the test.
	var printed Buffer
	keeper := exec.Command("unshare", "--net", "--uts", "sh", "-c", `hostname "$0" && hostname && exec sleep infinity`,
		h.name)
	keeper.Stdout, keeper.Stderr = &printed, &printed
	h.keeper = RunProcess(tb, keeper)
	Eventually(tb, "the host has started", func() bool { return printed.String() == h.name+"\n" || !h.keeper.Running() })
	if !h.keeper.Running() {
		tb.Fatalf("sandbox: starting a host: %s", printed.String())
	}

	table := "table ip " + h.name + " { chain input { type filter hook input priority 0; }; }"
	Require(tb, errors.Join(
		runScript(exec.Command("ip", "-batch", "-"),
			fmt.Sprintf("link add %s type veth peer name eth0 netns %d", h.name, h.keeper.Pid()),
			"link set "+h.name+" master "+bridge+" up"),
		runScript(h.command("ip", "-batch", "-"),
			"link set lo up", "address add "+h.IP+prefixLength+" dev eth0", "link set eth0 up"),
		runScript(exec.Command("nft", "-f", "-"), table),
		runScript(h.command("nft", "-f", "-"), table)))
	return h
}

// command is exec.Command for a program on the host.
func (h *Host) command(program string, args ...string) *exec.Cmd {
	enter := []string{"--target", strconv.Itoa(h.keeper.Pid()), "--net", "--uts", program}
	return exec.Command("nsenter", append(enter, args...)...)
}

// Program returns the path of a script that runs a program on the host. The program replaces the script's process, and
// so receives its signals.
func (h *Host) Program(path string) string {
	h.tb.Helper()
	var words []string
	for _, arg := range h.command(path).Args {
		words = append(words, quote.Shell(arg))
	}
	script := "#!/bin/sh\nexec " + strings.Join(words, " ") + " \"$@\"\n"

	// A child that is forked while the file is open for writing would make the script fail with "text file busy".
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	wrapper := filepath.Join(h.dir, filepath.Base(path))
	Require(h.tb, os.WriteFile(wrapper, []byte(script), 0o700))
	return wrapper
}

// Cut drops all packets between the host and the servers.
func (h *Host) Cut(servers ...string) {
	h.tb.Helper()
	h.DropTo(servers...)
	h.DropFrom(servers...)
}

// DropTo drops all packets from the host to the servers.
func (h *Host) DropTo(servers ...string) {
	h.tb.Helper()
	h.drop(exec.Command, h.IP, ipSet(servers), "")
}

// DropFrom drops all packets from the servers to the host.
func (h *Host) DropFrom(servers ...string) {
	h.tb.Helper()
	h.drop(h.command, ipSet(servers), h.IP, "")
}

// Lose drops a random share of the packets between the host and the servers, in each direction.
func (h *Host) Lose(percent int, servers ...string) {
	h.tb.Helper()
	share := fmt.Sprintf("numgen random mod 100 < %d", percent)
	h.drop(exec.Command, h.IP, ipSet(servers), share)
	h.drop(h.command, ipSet(servers), h.IP, share)
}

// drop adds a rule to the namespace in which receiver runs its commands.
func (h *Host) drop(receiver func(string, ...string) *exec.Cmd, from, to, condition string) {
	h.tb.Helper()
	rule := fmt.Sprintf("add rule ip %s input ip saddr %s ip daddr %s %s drop", h.name, from, to, condition)
	Require(h.tb, runScript(receiver("nft", "-f", "-"), rule))
}

// ipSet returns the servers' IP addresses in the syntax of nftables.
func ipSet(servers []string) string {
	var ips []string
	for _, server := range servers {
		ip, _, _ := net.SplitHostPort(server) // nft rejects the empty address of a malformed server
		ips = append(ips, ip)
	}
	return "{ " + strings.Join(ips, ", ") + " }"
}

// Heal ends Cut, DropTo, DropFrom and Lose.
func (h *Host) Heal() {
	h.tb.Helper()
	flush := "flush chain ip " + h.name + " input"
	Require(h.tb, errors.Join(
		runScript(exec.Command("nft", "-f", "-"), flush),
		runScript(h.command("nft", "-f", "-"), flush)))
}

// Unplug disconnects the host for good. No server learns that the host's connections have ended.
func (h *Host) Unplug() {
	h.tb.Helper()
	Require(h.tb, runScript(exec.Command("ip", "-batch", "-"), "link delete "+h.name))
}

// Sending reports whether the servers may still receive or process data from the host. That is the case while a socket
// has unacknowledged data, or while the host has closed a socket and the server has not yet read up to its end.
func (h *Host) Sending(servers ...string) bool {
	h.tb.Helper()
	sockets, err := runTool(context.Background(), h.command("ss", "--no-header", "--tcp", "--numeric"))
	Require(h.tb, err)

	for line := range strings.Lines(sockets) {
		var state, received, unacknowledged, local, peer string
		_, err := fmt.Sscan(line, &state, &received, &unacknowledged, &local, &peer)
		Require(h.tb, err)

		// ss counts the SYN of a dial as one byte.
		hasData := unacknowledged != "0" && state != "SYN-SENT"
		if slices.Contains(servers, peer) && (hasData || state == "FIN-WAIT-2") {
			return true
		}
	}
	return false
}
