// Command outbox-relay publishes the rows of MySQL outbox tables to Kafka.
package main

import (
	"fmt"
	"os"

	"outbox-relay/internal/mysql/mysqlconn"
)

func main() {
	mysqlconn.EnableBackoff()

	code, err := execute(os.Args[1:], os.Stdout, os.Stderr)
	if err != nil {
		fmt.Fprintln(os.Stderr, "outbox-relay: "+message(err))
	}
	os.Exit(code)
}
