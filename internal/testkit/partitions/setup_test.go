package partitions_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

const brokers, partitions = 3, 6

// configure returns what "init --production" prints for the site's tables, and applies the grants for that
// configuration. Only the name and the prefix of the topics differ, because the pairs share their servers.
func (p *pair) configure() string {
	database := p.site.Database()
	password := filepath.Join(p.site.Dir, "mysql.secret")
	must(p.t, os.WriteFile(password, []byte("relay"), 0o600))
	token := filepath.Join(p.site.Dir, "http.secret")
	must(p.t, os.WriteFile(token, []byte(httpToken), 0o600))

	args := []string{
		"init", database + ".orders_outbox", database + ".shipments_outbox", "--production",
		"--mysql", "mysql://" + database + "@" + p.mysql.Addr(), "--brokers", strings.Join(p.kafka.Addrs(), ","),
		"--set", "name=" + p.site.Name, "--set", "source.start=snapshot", "--set", "source.password_file=" + password,
		"--set", "http.token_file=" + token,
	}
	if p.delivery == exactlyOnce {
		args = append(args, "--set", "kafka.delivery=exactly-once", "--set", "checkpoint.store=kafka")
	}
	// Each pair has its own topics.
	withTopic := "  - topic: " + p.site.Name + ".{aggregate_type}\n    table: "
	config := strings.ReplaceAll(p.output(args...), "  - table: ", withTopic)

	path := filepath.Join(p.site.Dir, "production.yaml")
	must(p.t, os.WriteFile(path, []byte(config), 0o600))
	grants := p.output("config", "grants", "--mysql", "--config", path)
	must(p.t, p.site.ExecMany(p.t.Context(), strings.ReplaceAll(grants, "<password>", "relay")))
	return config
}

// output runs a command of the relay beside the servers, and returns what it prints.
func (p *pair) output(args ...string) string {
	var stdout, stderr strings.Builder
	cmd := exec.Command(p.binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{}, &stdout, &stderr
	if err := sandbox.RunProcess(p.t, cmd).Wait(); err != nil {
		p.t.Fatalf("outbox-relay %s: %v\n%s", args[0], err, &stderr)
	}
	return stdout.String()
}

// coordinator returns the pair's transaction coordinator. The transactional id is the relay's name.
func (p *pair) coordinator() *sandbox.Broker {
	config := sarama.NewConfig()
	config.Metadata.Full = false
	client, err := sarama.NewClient(p.kafka.Addrs(), config)
	must(p.t, err)
	defer client.Close()

	// The first request for a coordinator creates its topic, and fails until that topic has a leader.
	var found *sarama.Broker
	p.await("Kafka has a transaction coordinator", func() bool {
		found, err = client.TransactionCoordinator(p.site.Name)
		return err == nil
	})
	return p.kafka.Broker(int(found.ID()))
}

// createTopicsAwayFrom creates the pair's topics and its checkpoint topic so that one broker leads no partition.
func (p *pair) createTopicsAwayFrom(avoided *sandbox.Broker) {
	admin, err := p.kafka.Admin()
	must(p.t, err)
	defer admin.Close()
	others := slices.DeleteFunc([]int32{1, 2, 3}, func(id int32) bool { return id == avoided.ID() })

	create := func(topic string, count int32, cleanup string) {
		replicas := map[int32][]int32{}
		for i := range count {
			replicas[i] = []int32{others[i%2], others[(i+1)%2], avoided.ID()} // the first replica leads
		}
		must(p.t, admin.CreateTopic(topic, &sarama.TopicDetail{
			NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: replicas,
			ConfigEntries: map[string]*string{"cleanup.policy": &cleanup},
		}, false))
		must(p.t, p.kafka.WaitInSync(p.t.Context(), topic))
	}
	for _, topic := range p.site.Topics() {
		create(topic, partitions, "delete")
	}
	create("outbox-relay."+p.site.Name+".checkpoint", 1, "compact")
}
