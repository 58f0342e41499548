package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
)

// ports are where the servers listen on 127.0.0.1. Zero means any free port.
type ports struct{ mysql, kafka, http int }

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// stackPorts returns the ports of the local stack, or an error that names each one that is invalid or taken.
func stackPorts(getenv func(string) string) (ports, error) {
	var problems []error
	variables := map[int]string{}
	choose := func(variable, usual string) int {
		port, err := freePort(cmp.Or(strings.TrimSpace(getenv(variable)), usual))
		if err == nil && variables[port] != "" {
			err = fmt.Errorf("port %d is also %s", port, variables[port])
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("%w; choose another with: make dev %s=PORT", err, variable))
		}
		variables[port] = variable
		return port
	}
	p := ports{
		mysql: choose("DEV_MYSQL_PORT", "13306"),
		kafka: choose("DEV_KAFKA_PORT", "13092"),
		http:  choose("DEV_HTTP_PORT", "9733"),
	}
	return p, errors.Join(problems...)
}

// freePort parses a port, and checks that this user can listen on it.
func freePort(text string) (int, error) {
	port, err := strconv.Atoi(text)
	if err != nil || port < 1 || port > 65535 {
		return 0, fmt.Errorf("%q is not a port from 1 to 65535", text)
	}
	listener, err := net.Listen("tcp", loopback(port))
	if errors.Is(err, syscall.EADDRINUSE) {
		return 0, fmt.Errorf("port %d is in use", port)
	}
	if err != nil {
		return 0, err
	}
	return port, listener.Close()
}
