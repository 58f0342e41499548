package fromdebezium

import (
	"strconv"
	"strings"
)

// producer begins the settings of the connector's producer. Those of the worker are copied there.
const producer = "producer.override."

// histories begin the settings of the schema history, which usually is in the same cluster as the records.
var histories = []string{"schema.history.internal.", "database.history."}

func (t *translator) kafka(exactlyOnce bool) {
	t.line("\nkafka:")
	const servers = "bootstrap.servers"
	from := t.in.first(producer+servers, histories[0]+"kafka."+servers, histories[1]+"kafka."+servers)
	switch brokers := t.text(from); {
	case brokers == "":
		t.line("  brokers:   # bootstrap.servers of the Connect worker")
		t.note("fill in kafka.brokers, or pass --worker")
	case strings.Contains(brokers, "${"):
		t.line("  brokers: %s", quote(brokers))
	case from == producer+servers:
		t.line("  brokers: %s", quoteList(withoutSchemes(brokers)))
	default:
		t.line("  brokers: %s   # from %s", quoteList(withoutSchemes(brokers)), from)
	}
	if exactlyOnce {
		t.line("  delivery: exactly-once")
	}
	t.set("  client_id", t.text(producer+"client.id"))
	t.compression()
	if v := t.text(producer + "linger.ms"); v != "" {
		t.set("  linger", v+"ms")
	}
	t.line("  create_topics:")
	partitions, factor := t.get("topic.creation.default.partitions"), t.get("topic.creation.default.replication.factor")
	if partitions+factor == "" || strings.EqualFold(t.worker["topic.creation.enable"], "false") {
		t.line("    by_broker: true")
	} else {
		t.line("    enabled: true")
		t.count("partitions", partitions)
		t.count("replication_factor", factor)
		t.topicConfigs()
	}
	client := producer
	if t.in[producer+"security.protocol"] == "" && t.worker == nil && from != producer+servers {
		client = strings.TrimSuffix(from, "kafka."+servers) + "producer."
	}
	t.kafkaSecurity(client)
}

// compression translates the producer's codec. Without one, neither Kafka's Java producer nor the relay compresses.
func (t *translator) compression() {
	if codec := t.text(producer + "compression.type"); codec != "" {
		t.set("  compression", codec)
	}
}

// withoutSchemes splits a list of brokers. Java clients ignore what precedes ://.
func withoutSchemes(list string) []string {
	brokers := split(list)
	for i, broker := range brokers {
		if _, address, found := strings.Cut(broker, "://"); found {
			brokers[i] = address
		}
	}
	return brokers
}

// exactlyOnce reports whether the connector runs in transactions, which the worker decides unless it is required.
func (t *translator) exactlyOnce() bool {
	support := t.word("exactly.once.support")
	if support == "requested" && t.worker == nil {
		t.lose("exactly.once.support", "the worker decides whether delivery is exactly once: pass --worker")
	}
	const ofWorker = "exactly.once.source.support"
	if support != "required" && placeholder.MatchString(t.worker[ofWorker]) {
		t.lose(ofWorker, "delivery depends on this placeholder in the worker's file: replace it with its value")
	}
	return support == "required" || strings.EqualFold(t.worker[ofWorker], "enabled")
}

// count writes a number of create_topics. As in Debezium, -1 means the broker's default.
func (t *translator) count(key, v string) {
	if n, err := strconv.Atoi(v); err == nil && (n > 0 || n == -1) {
		t.line("    %s: %d", key, n)
	} else if v != "" {
		t.lose("topic.creation.default."+strings.ReplaceAll(key, "_", "."), "it is not a valid number")
	}
}

func (t *translator) topicConfigs() {
	const prefix = "topic.creation.default."
	var items []string
	for _, key := range t.in.keys(prefix) {
		if short := strings.TrimPrefix(key, prefix); !t.used[key] && short != "include" && short != "exclude" {
			items = append(items, quote(short)+": "+quote(t.text(key)))
		}
	}
	if len(items) > 0 {
		t.line("    configs: {%s}", strings.Join(items, ", "))
	}
}
