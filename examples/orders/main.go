// Orders runs a reference order system on real MySQL, Kafka and the relay, and serves a page that breaks it in
// different ways. The services are child processes of this same binary. See README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"

	"outbox-relay/examples/orders/internal/lab"
	"outbox-relay/examples/orders/internal/loopback"
	"outbox-relay/examples/orders/internal/page"
	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/internal/support/quote"
)

func main() {
	port := flag.Int("port", 0, "the page's port on 127.0.0.1 (default: a free one)")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	var err error
	if config := os.Getenv(lab.ServiceVariable); config != "" {
		err = runService(ctx, config)
	} else {
		err = runSystem(ctx, *port)
	}
	if err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, "orders:", err)
		os.Exit(1)
	}
}

func runService(ctx context.Context, text string) error {
	var config shop.Config
	if err := json.Unmarshal([]byte(text), &config); err != nil {
		return fmt.Errorf("%s: %w", lab.ServiceVariable, err)
	}
	listener, err := net.FileListener(os.NewFile(3, "listener"))
	if err != nil {
		return err
	}
	return shop.Run(ctx, config, listener)
}

func runSystem(ctx context.Context, port int) error {
	listener, err := loopback.Listen(port)
	if err != nil {
		return err
	}
	defer listener.Close()
	fmt.Println("Starting MySQL, Kafka, the relay and the services.")
	system, err := lab.Start(ctx, func(line string) { fmt.Println(line) })
	if err != nil {
		return err
	}
	mysql, kafka := system.Servers()
	fmt.Printf("\n  MySQL      %s (root, no password)\n  Kafka      %s\n  logs       %s\n", mysql, kafka, system.Dir)
	for _, role := range shop.Services {
		fmt.Printf("  %-10s %s\n", role, system.URL(role))
	}
	fmt.Printf("\nTo use the outbox-relay commands that the relays' status pages print, run this in another terminal:\n"+
		"  export PATH=%s:$PATH\n", quote.Shell(system.Dir))
	fmt.Printf("\nOpen http://%s/ in a browser. Ctrl-C stops everything and deletes the data.\n", listener.Addr())
	return errors.Join(page.Serve(ctx, listener, system), system.Close())
}
