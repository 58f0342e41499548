package sandbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
)

// A Proxy cannot simulate a lost packet: the proxy's kernel acknowledges whatever a client sends, so the client's own
// kernel never retransmits, and a dial never times out. A Network has the kernel drop real packets instead.
//
// The test process and its servers share one private network namespace, in which each server has its own address on a
// bridge. Each Host is a further namespace on that bridge. No namespace has a route to the outside, and the kernel
// removes all of them when their processes have ended.

const (
	bridge = "br0"
	// testIP is the first address of the bridge, and so the source of the test's requests to a Host.
	testIP       = "10.77.0.1"
	prefixLength = "/16"
)

// Network is the private network of this process. Its methods are safe for concurrent use.
type Network struct {
	mu   sync.Mutex // guards last
	last netip.Addr // the address that was given out last
}

// EnterNetwork moves the program into a new network namespace, by executing it again with the same arguments. The call
// returns the Network in that second execution. Call it once, at the start of TestMain.
//
// Nothing can be downloaded in the namespace, so EnterNetwork first fetches the default MySQL and Kafka. It returns a
// *MissingError if this machine cannot create the network.
func EnterNetwork(ctx context.Context) (*Network, error) {
	if serversOff() {
		return nil, ErrServersOff
	}

	// Only a new namespace has no address at all, not even 127.0.0.1. The machine's own network is never changed.
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	if len(addresses) > 0 {
		return nil, executeInNewNetwork(ctx)
	}

	// A bridge without a fixed MAC address takes that of a port, and would change it when a host comes or goes.
	err = runScript(exec.Command("ip", "-batch", "-"),
		"link set lo up",
		"link add "+bridge+" address 02:00:00:00:00:01 type bridge",
		"address add "+testIP+prefixLength+" dev "+bridge,
		"link set "+bridge+" up")
	if err != nil {
		return nil, err
	}
	return &Network{last: netip.MustParseAddr(testIP)}, nil
}

// executeInNewNetwork replaces the process, and returns only if that fails.
func executeInNewNetwork(ctx context.Context) error {
	if err := checkNetworkTools(ctx); err != nil {
		return err
	}
	_, _, mysqlErr := findMySQL(ctx, "", sayOnStderr)
	_, kafkaErr := findKafka(ctx, "", sayOnStderr)
	self, selfErr := os.Executable()
	unshare, unshareErr := exec.LookPath("unshare")

	// An HTTP proxy from the environment would be unreachable.
	if err := errors.Join(mysqlErr, kafkaErr, selfErr, unshareErr, os.Setenv("NO_PROXY", "*")); err != nil {
		return err
	}
	return syscall.Exec(unshare, append([]string{"unshare", "--net", self}, os.Args[1:]...), os.Environ())
}

// checkNetworkTools returns a *MissingError for the first requirement of a Network that is not met.
func checkNetworkTools(ctx context.Context) error {
	missing := func(need, remedy string) error {
		return &MissingError{Need: need, For: "a test of network faults", Remedy: remedy}
	}
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		return missing("root access to Linux", "run the test as root on Linux")
	}

	for _, tool := range []struct{ program, pkg string }{
		{"ip", "iproute2"}, {"ss", "iproute2"}, {"nft", "nftables"}, {"unshare", "util-linux"}, {"nsenter", "util-linux"},
	} {
		if _, err := exec.LookPath(tool.program); err != nil {
			return missing("the program "+tool.program, "install the package "+tool.pkg)
		}
	}

	if out, err := runTool(ctx, exec.Command("unshare", "--net", "nft", "list", "tables")); err != nil {
		return missing("a network namespace with nftables",
			"a container needs the capabilities SYS_ADMIN and NET_ADMIN ("+strings.TrimSpace(out)+")")
	}
	return nil
}

// newIP returns an address that the network has never used, so that no packet of an earlier host reaches a later one.
func (n *Network) newIP() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = n.last.Next()
	return n.last.String()
}

// addServer returns the address on which a new server listens. Without a network, that is 127.0.0.1.
func (n *Network) addServer() (string, error) {
	if n == nil {
		return loopback, nil
	}
	ip := n.newIP()
	return ip, runScript(exec.Command("ip", "-batch", "-"), "address add "+ip+prefixLength+" dev "+bridge)
}

// runScript runs a program that reads its commands from the standard input.
func runScript(cmd *exec.Cmd, lines ...string) error {
	script := strings.Join(lines, "\n") + "\n"
	cmd.Stdin = strings.NewReader(script)
	if _, err := runTool(context.Background(), cmd); err != nil {
		return fmt.Errorf("running %q: %w", script, err)
	}
	return nil
}
