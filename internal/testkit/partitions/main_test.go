// Package partitions_test runs active/standby pairs on separate hosts, and has the kernel drop their packets. Only
// "make partitions" runs these tests, because they need root. ../e2e/README.md lists the faults.
package partitions_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"testing"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/testkit/sandbox"
)

const atLeastOnce, exactlyOnce = "at-least-once", "exactly-once"

var (
	enabled      = flag.Bool("partitions", false, "run the network faults, which need root, iproute2 and nftables")
	runs         = flag.Int("runs", 1, "how often each fault runs")
	pairsAtOnce  = flag.Int("pairs", 8, "how many pairs run at once")
	faultPattern = flag.String("faults", "", "a regular expression that selects faults by name")
	onlyDelivery = flag.String("delivery", "", "at-least-once or exactly-once; empty for both")
)

var network *sandbox.Network // nil without -partitions

func TestMain(m *testing.M) {
	flag.Parse()
	if *enabled {
		var err error
		if network, err = sandbox.EnterNetwork(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	sandbox.CollectLessOften()
	m.Run()
}

// cluster is the servers that all pairs share.
type cluster struct {
	mysql *sandbox.MySQL
	kafka *sandbox.Kafka
}

// trial is one run of a fault in one delivery mode.
type trial struct {
	fault    string
	delivery string
	run      int // from 0
}

// broker returns the id of the broker that a fault of one broker hits. Three runs hit each broker once, because the
// brokers differ: one is first in the configuration, and one is the transaction coordinator.
func (tr trial) broker() int { return tr.run%brokers + 1 }

func TestNetworkFaults(t *testing.T) {
	if !*enabled {
		t.Skip("needs root; run: make partitions")
	}
	pattern, err := regexp.Compile(*faultPattern)
	must(t, err)

	// trials returns the selected modes for one run of a fault.
	trials := func(fault string, run int, deliveries ...string) (selected []trial) {
		for _, delivery := range deliveries {
			if pattern.MatchString(fault) && (*onlyDelivery == "" || *onlyDelivery == delivery) {
				selected = append(selected, trial{fault, delivery, run})
			}
		}
		return selected
	}

	var results table
	t.Cleanup(results.print) // runs last, after the servers of a failed test have printed their logs

	c := cluster{
		mysql: sandbox.RunMySQL(t, sandbox.MySQLOptions{Network: network, Args: []string{"--max-connections=1000"}}),
		kafka: sandbox.RunKafka(t, sandbox.KafkaOptions{Network: network, Brokers: brokers}),
	}

	// Unlike t.Parallel, the group starts the faults in their order, so the longest fault does not end alone.
	var group errgroup.Group
	group.SetLimit(max(*pairsAtOnce, 1))
	for _, f := range hostFaults {
		for run := range *runs {
			for _, tr := range trials(f.name, run, f.deliveries()...) {
				group.Go(func() error {
					t.Run(tr.fault+"/"+tr.delivery, func(t *testing.T) {
						p := startPair(t, c, tr, results.add(t, tr), f.onlyCoordinator)
						f.play(p)
						p.finish()
					})
					return nil
				})
			}
		}
	}
	group.Wait()

	// A fault of a broker hits every pair, so these faults run one at a time, with one pair for each delivery mode.
	for _, f := range brokerFaults {
		for run := range *runs {
			selected := trials(f.name, run, atLeastOnce, exactlyOnce)
			if len(selected) == 0 {
				continue
			}
			t.Run(f.name, func(t *testing.T) {
				must(t, c.kafka.Start(t.Context())) // a failed run may have left a broker down
				var pairs []*pair
				for _, tr := range selected {
					pairs = append(pairs, startPair(t, c, tr, results.add(t, tr), false))
				}
				expectNoTakeover(pairs, func() { f.play(t, c.kafka, c.kafka.Broker(selected[0].broker()), pairs) })
				for _, p := range pairs {
					p.finish()
				}
			})
		}
	}

	if len(results.rows) == 0 {
		t.Errorf("no fault matches -faults %q, -delivery %q and -runs %d", *faultPattern, *onlyDelivery, *runs)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
