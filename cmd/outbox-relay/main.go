// Command outbox-relay publishes the rows of MySQL outbox tables to Kafka.
//
// To follow a row, start at cli.run, which creates an app.Runner for each source. The runner replaces its relay.Relay
// at a reload, and the relay publishes the rows. If the relay of the only source fails, the process exits. With several
// sources, the runner normally restarts the relay, so that the others can continue.
package main

import (
	"fmt"
	"os"

	"outbox-relay/internal/mysql/mysqlconn"
)

func main() {
	// Many components log in to MySQL and retry. Without a shared backoff, a wrong password could get the account locked.
	mysqlconn.EnableBackoff()

	code, err := execute(os.Args[1:], os.Stdout, os.Stderr)
	if err != nil {
		fmt.Fprintln(os.Stderr, "outbox-relay: "+message(err))
	}
	os.Exit(code)
}
