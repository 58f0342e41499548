package sandbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// Ports are taken below the kernel's default range for outgoing connections (32768 and
// up): a port of that range can be lost to any client while its server is down.
const (
	firstPort = 15000
	lastPort  = 31999
)

const loopback = "127.0.0.1"

// port is a TCP port of 127.0.0.1 that no other sandbox of this cache folder uses.
type port struct {
	number  int
	release func()
}

func (p port) addr() string { return p.addrOn(loopback) }

func (p port) addrOn(ip string) string { return net.JoinHostPort(ip, strconv.Itoa(p.number)) }

// reservePort finds a port nobody listens on and keeps a file lock on its number until
// release, so that the number stays the server's own while the server is down.
func reservePort() (port, error) {
	dir, err := portLocks()
	if err != nil {
		return port{}, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return port{}, err
	}
	for range 200 {
		n := firstPort + rand.IntN(lastPort-firstPort+1)
		ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
		unlock, err := lockFile(ctx, filepath.Join(dir, strconv.Itoa(n)), nil)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			continue
		}
		if err != nil {
			return port{}, err
		}
		if canBind(n) {
			return port{number: n, release: unlock}, nil
		}
		unlock()
	}
	return port{}, fmt.Errorf("no free port between %d and %d", firstPort, lastPort)
}

// ReservePort returns a free loopback address that no other sandbox takes until the caller calls release. Tests use
// ReserveAddr instead.
func ReservePort() (addr string, release func(), err error) {
	p, err := reservePort()
	return p.addr(), p.release, err
}

// portLocks returns the folder of the ports' lock files. While servers are off, nothing is written to the cache.
func portLocks() (string, error) {
	if serversOff() {
		return filepath.Join(os.TempDir(), fmt.Sprintf("outbox-relay-ports-%d", os.Getuid())), nil
	}
	cache, err := CacheDir()
	return filepath.Join(cache, "ports"), err
}

// choosePort returns the port with that number if it is free, or reserves any port if the number is 0.
func choosePort(number int) (port, error) {
	if number == 0 {
		return reservePort()
	}
	if !canBind(number) {
		return port{}, fmt.Errorf("cannot listen on port %d of 127.0.0.1", number)
	}
	return port{number: number, release: func() {}}, nil
}

// canBind tries a port without listening on it. A listener would outlive its Close in a child that a parallel test has
// just forked: the port would accept connections, and its server could not bind it.
func canBind(number int) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	return syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) == nil &&
		syscall.Bind(fd, &syscall.SockaddrInet4{Port: number, Addr: [4]byte{127, 0, 0, 1}}) == nil
}
