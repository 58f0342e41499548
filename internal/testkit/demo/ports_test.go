package main

import (
	"net"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func reservePort(t *testing.T) string {
	t.Helper()
	return strings.TrimPrefix(sandbox.ReserveAddr(t), "127.0.0.1:")
}

// It is not parallel, because a child of another test could keep a checked port open.
func TestAnUnusablePortNamesItsVariable(t *testing.T) {
	taken := reservePort(t)
	listener, err := net.Listen("tcp", "127.0.0.1:"+taken)
	sandbox.Require(t, err)
	defer listener.Close()
	mysql := reservePort(t)
	env := map[string]string{"DEV_MYSQL_PORT": mysql, "DEV_HTTP_PORT": reservePort(t)}
	for value, want := range map[string]string{
		taken:   "port " + taken + " is in use",
		mysql:   "port " + mysql + " is also DEV_MYSQL_PORT",
		"0":     `"0" is not a port from 1 to 65535`,
		"65536": `"65536" is not a port from 1 to 65535`,
		"kafka": `"kafka" is not a port from 1 to 65535`,
	} {
		env["DEV_KAFKA_PORT"] = value
		_, err := stackPorts(func(name string) string { return env[name] })
		if err == nil || err.Error() != want+"; choose another with: make dev DEV_KAFKA_PORT=PORT" {
			t.Errorf("%s: got %v, want %s", value, err, want)
		}
	}
}
