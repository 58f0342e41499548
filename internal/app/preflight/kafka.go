package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/newtopic"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// kafkaTimeout bounds all Kafka checks. They open several connections, which takes a while on a slow link.
const kafkaTimeout = time.Minute

const (
	// brokerDefaultMessage is the default max.message.bytes of Apache Kafka.
	brokerDefaultMessage = 1<<20 + 12
	// usualMessage is the least limit that passes for a default. Redpanda's is 1 MiB.
	usualMessage = 1_000_000
)

// cluster checks the brokers and topics.
type cluster struct {
	section
	plan     *plan
	commands admin.Commands
	count    int // of brokers in the cluster, with those that are down but hold a replica of a known topic

	asker          *permission.Asker // nil after askerErr
	askerErr       error
	denied         map[string]permission.Denied // by topic
	saidUnwritable bool                         // an item has failed for the lack of Write
	singleTopics   []string                     // the probes of the rules for which the user has ACLs on single topics
	rowTopics      []string                     // the checked topics that take rows and whose settings can be read
}

func (p *plan) kafka(ctx context.Context) []Item {
	ctx, cancel := context.WithTimeout(ctx, kafkaTimeout)
	defer cancel()
	client := p.kafkaClient()
	k := &cluster{plan: p, commands: client.Commands(p.Kafka.Brokers), denied: map[string]permission.Denied{}}
	k.section = section{area: "kafka", part: checks.Kafka}
	uses := p.topics()
	names := fixedTopics(uses)
	ofRows := len(names)
	for _, topic := range p.DeadLetterTopics {
		if !slices.Contains(names, topic) {
			names = append(names, topic)
		}
	}
	asked := names
	if s := p.CheckpointTopic; s != nil && !slices.Contains(names, s.Topic) {
		asked = append(slices.Clone(names), s.Topic)
	}
	in, ok := k.inspect(ctx, asked)
	if !ok {
		return k.items
	}
	k.cluster(in)
	client.Bootstrap = usableSeeds(in)
	if k.asker, k.askerErr = permission.Connect(ctx, client); k.askerErr == nil {
		defer k.asker.Close()
	} else {
		k.add(Unknown, checks.ACLs, "cannot be checked: %v", k.askerErr)
	}
	k.askAbout(asked)
	for i := range names {
		if i < ofRows {
			k.topic(&in.Topics[i], k.rowNeeds())
			k.addRowTopic(&in.Topics[i])
			continue
		}
		from := len(k.items)
		k.topic(&in.Topics[i], deadLetterNeeds)
		tolerate(k.items[from:]) // only a poison row needs a dead-letter topic
	}
	if p.CheckpointTopic != nil {
		k.checkpointTopic(ctx, &in.Topics[slices.Index(asked, p.CheckpointTopic.Topic)])
	}
	k.patterns(ctx, uses, asked, names[:ofRows])
	k.timestampLimits(uses)
	k.groups()
	k.producerID(in.ProducerID)
	return k.items
}

// kafkaClient returns the publisher's connection settings.
func (p *plan) kafkaClient() conn.Options {
	o := p.Kafka
	o.Relay.DeadLetterTopics = p.DeadLetterTopics
	if o.Relay.Needs == nil {
		o.Relay.Needs = func() []admin.ACL { return ACLs(p.Options, "") }
	}
	return conn.Options{
		ClientID: cmp.Or(o.ClientID, "outbox-relay"), TLS: o.TLS, SASL: o.SASL, Dialer: o.Dialer, Relay: o.Relay,
	}
}

func usableSeeds(in *publisher.Inspection) (addresses []string) {
	for _, seed := range in.Seeds {
		if seed.Err == nil {
			addresses = append(addresses, seed.Addr)
		}
	}
	return addresses
}

// checkpointTopic checks the topic that holds the checkpoint, and the transactional.id that writes it.
func (k *cluster) checkpointTopic(ctx context.Context, t *publisher.TopicInspection) {
	label := "checkpoint topic " + t.Name
	in, err := kafkastore.Inspect(ctx, *k.plan.CheckpointTopic)
	if err != nil {
		k.unasked(label, "cannot be checked: %v", err)
		return
	}
	allow := k.commands.Allow(admin.CheckpointTopic(t.Name))
	lacked := lackedOf(k.denied[t.Name], admin.Read, admin.Write)
	switch {
	case in.Topic != nil:
		item := k.add(Failed, label, "%v", in.Topic).with(storeEffect(in.Topic))
		if fault, ok := errors.AsType[*checkpoint.Error](in.Topic); ok {
			item.advise(fault.Advice()...)
		}
		if len(k.denied[t.Name]) > 0 {
			item.MissingACLs = []string{allow}
		}
	case lacked != "":
		k.add(Failed, label, "the user lacks %s on this topic", lacked).allow(k.grant(), allow)
	case !in.Exists && k.denied[t.Name].Has(admin.DescribeConfigs):
		k.add(Warning, label, "the relay will create this topic, but needs DescribeConfigs to check that the topic "+
			"stays compacted").
			allow(k.grant(), allow)
	case !in.Exists:
		k.add(OK, label, "the topic does not exist yet; the relay creates it, compacted and with one partition")
	default:
		k.durability(label, t)
	}
	if in.Policy != nil {
		item := k.add(Warning, label,
			"cannot read cleanup.policy; if the topic is not compacted, the checkpoint can expire: %v", in.Policy)
		item.do("make sure that the topic is compacted, and grant DescribeConfigs if the cluster supports it",
			k.alter(t.Name, "cleanup.policy", "compact"), allow)
		if k.denied[t.Name].Has(admin.DescribeConfigs) {
			item.MissingACLs = []string{allow}
		}
	}
	label = "transactional.id " + k.plan.Name
	if in.ID != nil {
		item := k.add(Failed, label, "%v", in.ID).with(storeEffect(in.ID))
		if permission.TransactionsDenied(in.ID) {
			item.allow(k.grant(), k.commands.Allow(admin.Transactions(k.plan.Name)))
		} else if fault, ok := errors.AsType[*checkpoint.Error](in.ID); ok {
			item.advise(fault.Advice()...)
		}
		return
	}
	k.add(OK, label, "a transaction coordinator is available, and the user is allowed to use this id")
	const defect = "Kafka 4.3.0 and later can drop the commit markers of a partition that has no leader (KAFKA-20734)"
	switch {
	case in.Unconfirmed:
		k.add(Warning, "exactly-once", "%s, and without DescribeTransactions the relay cannot always detect that", defect).
			advise(problem.Run(problem.Fix, "keep a leader for every partition, and look for missing rows after an outage",
				"outbox-relay verify"))
	case in.DropsMarkers:
		k.add(OK, "exactly-once", "%s: the relay confirms each commit, and retries it if necessary", defect)
	}
}

// topics returns the topics of the rules, or nil if the rules are invalid.
func (p *plan) topics() []router.TopicUse {
	r, err := router.New(router.Options{Rules: p.Rules})
	if err != nil {
		return nil
	}
	return r.Topics()
}

func fixedTopics(uses []router.TopicUse) []string {
	var names []string
	for _, u := range uses {
		if u.Topic != "" && !slices.Contains(names, u.Topic) {
			names = append(names, u.Topic)
		}
	}
	return names
}

// inspect queries the cluster. It returns false if it learned nothing about the topics.
func (k *cluster) inspect(ctx context.Context, names []string) (*publisher.Inspection, bool) {
	inspect := publisher.Inspect
	if k.plan.OneBroker {
		inspect = publisher.InspectTopics
	}
	in, err := inspect(ctx, k.plan.Kafka, names)
	if in == nil {
		k.add(Failed, checks.Brokers, "%v", err).do("correct the kafka section of the configuration")
		return nil, false
	}
	bad := 0
	for _, b := range in.Seeds {
		if b.Err != nil {
			bad++
		}
	}
	state := Warning // one broker that responds is enough
	if bad == len(in.Seeds) {
		state = Failed
	}
	for _, b := range in.Seeds {
		if b.Err != nil {
			k.add(state, "broker "+b.Addr, "%s", publisher.Explain(k.plan.Kafka, b.Addr, b.Err)).with(brokerEffect(b.Err))
		}
	}
	if bad == len(in.Seeds) {
		k.add(Unknown, checks.Topics, "not checked: no broker is usable")
		return in, false
	}
	if err != nil {
		k.add(Failed, checks.Brokers, "%s", publisher.Explain(k.plan.Kafka, k.commands.Brokers, err)).with(brokerEffect(err))
		return in, false
	}
	return in, true
}

func (k *cluster) cluster(in *publisher.Inspection) {
	k.count = len(in.Brokers)
	for _, t := range in.Topics {
		k.count = max(k.count, t.ReplicationFactor)
	}

	reached := 0
	for _, b := range in.Brokers {
		if b.Err == nil {
			reached++
			continue
		}
		k.add(Failed, fmt.Sprintf("broker %d", b.ID), "%s", publisher.Explain(k.plan.Kafka, b.Addr, b.Err)).
			with(Tolerated) // it may lead no partition; a standby probes the leaders
	}
	if reached == len(in.Brokers) && !k.plan.OneBroker {
		k.add(OK, checks.Brokers, "%s reachable", quote.Counted(reached, "broker is", "brokers are"))
	}
}

// producerID reports why there is no producer id. Call it after the topics, whose ACLs imply the one for it.
func (k *cluster) producerID(err error) {
	const name = "producer id"
	switch {
	case err == nil:
		k.add(OK, name, "available")
	case k.saidUnwritable && permission.ClusterDenied(err):
		k.add(Unknown, name, "denied, because Kafka gives no producer id to a user who may not write to any topic")
	case permission.ClusterDenied(err):
		k.add(Failed, name, "cannot get a producer ID: %v", err).with(Outage).
			allow(k.grant(), k.commands.Allow(admin.ProducerID()))
	default:
		k.add(Failed, name, "cannot get a producer ID: %v", err).with(Outage).
			do("wait for the brokers to start; a cluster without idempotent producers is not supported")
	}
}

// topic checks one topic, and the needs of its kind besides Write.
func (k *cluster) topic(t *publisher.TopicInspection, needs []need) {
	label := "topic " + t.Name
	if t.Write == publisher.PermissionDenied || k.denied[t.Name].Has(admin.Write) {
		k.unwritable(Failed, label, t.Name, "the user may not write to this topic")
		return
	}
	defer k.lacks(label, needs, []string{t.Name}, thisTopic)
	switch {
	case t.Err != nil:
		k.add(Unknown, label, "cannot be checked: %v", t.Err)
		return
	case !t.Exists:
		k.missing(label, t.Name)
		return
	case t.Leaderless > 0:
		k.add(Failed, label, "the topic has no leader for %d of its %s", t.Leaderless,
			quote.Count(t.Partitions, "partition")).with(Outage).
			do("start the brokers that hold the replicas of those partitions")
		return
	}
	k.durability(label, t)
	if k.denied[t.Name].Has(admin.DescribeConfigs) { // an item of its own says so
		return
	}
	if t.ConfigErr != nil {
		k.add(Unknown, label, "the topic's configuration cannot be read: %v", t.ConfigErr).
			do("if the topic has ACLs, grant DescribeConfigs, so that the relay can read the topic's limits",
				k.commands.AllowTopic(t.Name, admin.DescribeConfigs))
		return
	}
	if t.MaxMessageBytes > 0 && t.MaxMessageBytes < usualMessage && int64(t.MaxMessageBytes) < k.plan.RowLimit {
		k.add(Warning, label, "the topic accepts records up to %s (max.message.bytes), but limits.row allows rows up to "+
			"%s; a row that is still too large after compression becomes a poison row (see poison.policy)",
			quote.Bytes(int64(t.MaxMessageBytes)), quote.Bytes(k.plan.RowLimit)).
			do("raise max.message.bytes if rows can be that large", k.alter(t.Name, "max.message.bytes", brokerDefaultMessage))
	}
	if strings.Contains(t.CleanupPolicy, "compact") {
		k.add(Warning, label, "the topic is compacted (cleanup.policy=%s), so Kafka keeps only the latest "+
			"event for each key",
			t.CleanupPolicy).
			do("if consumers need every event, turn compaction off, or use a new topic if the cluster does not "+
				"allow that change",
				k.alter(t.Name, "cleanup.policy", "delete"))
	}
}

// durability checks how safe an acknowledged record is in the topic.
func (k *cluster) durability(label string, t *publisher.TopicInspection) {
	const addReplicas = "in production, use three replicas (kafka-reassign-partitions.sh) and min.insync.replicas=2"
	rf, isr := t.ReplicationFactor, t.MinInSync
	partitions := quote.Count(t.Partitions, "partition")
	found := fmt.Sprintf("%s, replication factor %d", partitions, rf)
	if isr > 0 {
		found += fmt.Sprintf(", min.insync.replicas %d", isr)
	}
	if t.MaxMessageBytes > 0 {
		found += ", records up to " + quote.Bytes(int64(t.MaxMessageBytes))
	}
	switch {
	case rf == 0: // as on Azure Event Hubs
		k.add(Unknown, label, "%s; the brokers do not report replicas, so durability depends on your Kafka service",
			partitions)
	case t.InSync > 0 && t.InSync < min(isr, rf): // since Kafka 3.7, a broker limits the minimum to the replicas
		k.add(Failed, label, "%s; a partition has only %s, so Kafka rejects its records", found,
			quote.Count(t.InSync, "in-sync replica")).with(Outage).do("start the missing brokers")
	case isr > rf:
		k.add(Warning, label, "%s; min.insync.replicas is higher than the replication factor, so brokers older than "+
			"Kafka 3.7 reject every record; newer brokers accept records only while all replicas are in sync", found).
			do("lower min.insync.replicas", k.alter(t.Name, "min.insync.replicas", max(rf-1, 1)))
	case rf == 1:
		k.add(Warning, label, "%s; each record has only one copy, so a disk failure loses records and a broker "+
			"outage stalls the topic", found).
			do(addReplicas + "; this matters only on brokers with local disks")
	case rf == 2 && isr > 0: // neither value of min.insync.replicas is good
		k.add(Warning, label, "%s; with two replicas no setting is safe: with min.insync.replicas=1 Kafka can "+
			"acknowledge a record that has only one copy, and with 2 one broker outage stalls the topic",
			found).do(addReplicas)
	case isr == 1:
		k.add(Warning, label, "%s; Kafka can acknowledge a record that has only one copy, which is lost if "+
			"that broker fails", found).
			do("raise min.insync.replicas", k.alter(t.Name, "min.insync.replicas", rf-1))
	case isr == rf:
		k.add(Warning, label, "%s; every replica must be in sync, so one broker outage stalls the topic", found).
			do("lower min.insync.replicas", k.alter(t.Name, "min.insync.replicas", rf-1))
	default:
		k.add(OK, label, "%s", found)
	}
	if t.UncleanElection {
		k.add(Warning, label, "the topic allows unclean leader elections, which can lose acknowledged records").
			do("turn off unclean leader elections", k.alter(t.Name, "unclean.leader.election.enable", false))
	}
}

func (k *cluster) alter(topic, key string, value any) string {
	return k.commands.AlterTopic(topic, fmt.Sprintf("%s=%v", key, value))
}

func (k *cluster) missing(label, topic string) {
	c := k.plan.Kafka.CreateTopics
	create := k.commands.CreateRowTopic(topic, 6, k.count)
	switch {
	case k.mayNotCreate(Failed, label, topic, "the topic does not exist, and the user may not create it"):
	case !c.Enabled && c.ByBroker:
		k.add(Warning, label, "the topic does not exist yet; the broker creates it if auto.create.topics.enable is on").
			do("otherwise create it", create)
	case !c.Enabled:
		k.add(Failed, label, "the topic does not exist").do("create it, or let the relay create topics "+
			"(kafka.create_topics)", create)
	case int(c.ReplicationFactor) > k.count:
		k.cannotCreate(Failed, label, "the topic does not exist, and")
	default:
		replicas := cmp.Or(int(c.ReplicationFactor), min(newtopic.Replicas, k.count))
		k.add(OK, label, "the topic does not exist yet; the relay creates it with %s partitions, replication factor %s",
			countOrDefault(int(c.Partitions)), countOrDefault(replicas))
	}
}

// cannotCreate adds the item for a replication factor above the number of brokers.
func (k *cluster) cannotCreate(state State, label, subject string) {
	k.add(state, label, "%s cannot be created with kafka.create_topics.replication_factor %d on %s",
		subject, k.plan.Kafka.CreateTopics.ReplicationFactor, quote.Count(k.count, "broker")).
		do("remove kafka.create_topics.replication_factor, so that topics get up to three replicas")
}

func countOrDefault(n int) string {
	if n < 1 {
		return "-1 (the broker's default)"
	}
	return strconv.Itoa(n)
}
