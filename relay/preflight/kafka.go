package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// kafkaTimeout bounds all Kafka checks. They open several connections, which takes a while on a slow link.
const kafkaTimeout = time.Minute

// brokerDefaultMessage is the default max.message.bytes.
const brokerDefaultMessage = 1<<20 + 12

// cluster checks the brokers and topics.
type cluster struct {
	section
	plan    *plan
	brokers string // for commands
	count   int    // of brokers in the cluster
}

func (p *plan) kafka(ctx context.Context) []Item {
	ctx, cancel := context.WithTimeout(ctx, kafkaTimeout)
	defer cancel()
	k := &cluster{section: section{area: "kafka"}, plan: p, brokers: strings.Join(p.Kafka.Brokers, ",")}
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
	if in, ok := k.inspect(ctx, asked); ok {
		k.cluster(in)
		for i := range in.Topics {
			from := len(k.items)
			if i < len(names) {
				k.topic(&in.Topics[i])
			}
			if i >= ofRows { // only a poison row needs a dead-letter topic
				tolerate(k.items[from:])
			}
		}
		if p.CheckpointTopic != nil {
			k.checkpointTopic(ctx, &in.Topics[slices.Index(asked, p.CheckpointTopic.Topic)])
		}
		k.patterns(ctx, uses, asked)
	}
	return k.items
}

// checkpointTopic checks the topic that holds the checkpoint, and the transactional.id that writes it.
func (k *cluster) checkpointTopic(ctx context.Context, t *kafka.TopicInspection) {
	label := "checkpoint topic " + t.Name
	in, err := kafkastore.Inspect(ctx, *k.plan.CheckpointTopic)
	if err != nil {
		k.add(Unknown, label, "cannot be checked: %v", err)
		return
	}
	switch {
	case in.Topic != nil:
		item := k.add(Failed, label, "%v", in.Topic).with(storeEffect(in.Topic))
		var fault *checkpoint.Error
		if errors.As(in.Topic, &fault) && fault.Hint != "" {
			item.do(fault.Hint)
		}
	case !in.Exists:
		k.add(OK, label, "it does not exist yet: the relay creates it, compacted and with one partition")
	default:
		k.durability(label, t)
	}
	allow := kafkastore.AllowCommands(k.brokers, k.plan.Kafka.SASL.User, t.Name, k.plan.Name)
	if in.Policy != nil {
		k.add(Warning, label, "cannot read cleanup.policy; unless it is compact, the checkpoint can expire: %v", in.Policy).
			do("make sure that the topic is compacted, and grant DescribeConfigs if the cluster supports it",
				kafkastore.CompactCommand(k.brokers, t.Name), allow[0])
	}
	label = "transactional.id " + k.plan.Name
	if in.ID != nil {
		k.add(Failed, label, "%v", in.ID).with(storeEffect(in.ID)).do("grant the ACL", allow[1])
		return
	}
	k.add(OK, label, "Describe is allowed; Write is checked when the relay starts")
	const defect = "Kafka 4.3.0 and later can drop the commit markers of a partition that has no leader (KAFKA-20734)"
	switch {
	case in.Unconfirmed:
		k.add(Warning, "exactly-once", "%s, and without DescribeTransactions the relay cannot always tell", defect).
			do("keep a leader for every partition, and look for missing rows after an outage", "outbox-relay verify")
	case in.DropsMarkers:
		k.add(OK, "exactly-once", "%s: the relay confirms each commit, and repeats it if needed", defect)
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
func (k *cluster) inspect(ctx context.Context, names []string) (*kafka.Inspection, bool) {
	in, err := kafka.Inspect(ctx, k.plan.Kafka, names)
	if in == nil {
		k.add(Failed, "brokers", "%v", err).do("correct the kafka section of the configuration")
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
			k.add(state, "broker "+b.Addr, "%s", kafka.Explain(k.plan.Kafka, b.Addr, b.Err)).with(brokerEffect(b.Err))
		}
	}
	if bad == len(in.Seeds) {
		k.add(Unknown, "topics", "not checked: no broker is usable")
		return in, false
	}
	if err != nil {
		k.add(Failed, "brokers", "%s", kafka.Explain(k.plan.Kafka, k.brokers, err)).with(brokerEffect(err))
		return in, false
	}
	return in, true
}

func (k *cluster) cluster(in *kafka.Inspection) {
	k.count = len(in.Brokers)
	reached := 0
	for _, b := range in.Brokers {
		if b.Err == nil {
			reached++
			continue
		}
		k.add(Failed, fmt.Sprintf("broker %d", b.ID), "%s", kafka.Explain(k.plan.Kafka, b.Addr, b.Err)).
			with(Tolerated) // it may lead no partition; a standby probes the leaders
	}
	if reached == k.count {
		k.add(OK, "brokers", "all %d are reachable", k.count)
	}
	if in.ProducerID != nil {
		k.add(Failed, "producer id", "cannot get a producer ID: %v", in.ProducerID).with(Outage).
			do("grant Write on a topic or IdempotentWrite on the cluster, or wait for the brokers to start",
				kafka.AllowProducerCommand(k.plan.Kafka.Brokers, k.plan.Kafka.SASL.User))
		return
	}
	k.add(OK, "producer id", "available")
}

func (k *cluster) topic(t *kafka.TopicInspection) {
	label := "topic " + t.Name
	switch {
	case t.Write == kafka.PermissionDenied:
		k.add(Failed, label, "the user may not write to it").
			do("grant the ACL", AllowWriteCommand(k.brokers, k.plan.Kafka.SASL.User, t.Name))
		return
	case t.Err != nil:
		k.add(Unknown, label, "cannot be checked: %v", t.Err)
		return
	case !t.Exists:
		k.missing(label, t.Name)
		return
	case t.Leaderless > 0:
		k.add(Failed, label, "%d of its %d partitions have no leader", t.Leaderless, t.Partitions).with(Outage).
			do("start the brokers that hold their replicas")
		return
	}
	k.durability(label, t)
	if t.ConfigErr != nil {
		k.add(Unknown, label, "its configuration cannot be read: %v", t.ConfigErr).
			do("grant DescribeConfigs if the cluster supports it, so that the relay knows the topic's limits",
				AllowWriteCommand(k.brokers, k.plan.Kafka.SASL.User, t.Name))
		return
	}
	if t.MaxMessageBytes < brokerDefaultMessage && int64(t.MaxMessageBytes) < k.plan.RowLimit {
		k.add(Warning, label, "it accepts records up to %s (max.message.bytes), but limits.row allows rows up to %s: "+
			"a row that is still too large after compression falls under poison.policy",
			size(int64(t.MaxMessageBytes)), size(k.plan.RowLimit)).
			do("raise max.message.bytes if rows can be that large", k.alter(t.Name, "max.message.bytes", brokerDefaultMessage))
	}
	if strings.Contains(t.CleanupPolicy, "compact") {
		k.add(Warning, label, "it is compacted (cleanup.policy=%s): only the latest event of each key is kept",
			t.CleanupPolicy).
			do("if consumers need every event, turn compaction off, or use a new topic where the cluster cannot",
				k.alter(t.Name, "cleanup.policy", "delete"))
	}
}

// durability checks how safe an acknowledged record is in the topic.
func (k *cluster) durability(label string, t *kafka.TopicInspection) {
	const addReplicas = "in production, use three replicas (kafka-reassign-partitions.sh) and min.insync.replicas=2"
	rf, isr := t.ReplicationFactor, t.MinInSync
	found := fmt.Sprintf("%d partitions, replication factor %d", t.Partitions, rf)
	if isr > 0 {
		found += fmt.Sprintf(", min.insync.replicas %d, records up to %s", isr, size(int64(t.MaxMessageBytes)))
	}
	switch {
	case isr > rf:
		k.add(Failed, label, "%s: no record can ever be acknowledged", found).
			do("lower min.insync.replicas", k.alter(t.Name, "min.insync.replicas", max(rf-1, 1)))
	case rf == 1:
		k.add(Warning, label, "%s: one disk failure loses records, and one broker outage stalls publishing", found).
			do(addReplicas)
	case rf == 2 && isr > 0: // neither value of min.insync.replicas is good
		k.add(Warning, label, "%s: with two replicas, either a record is acknowledged with one copy, "+
			"or one broker outage stalls the topic", found).do(addReplicas)
	case isr == 1:
		k.add(Warning, label, "%s: a record counts as acknowledged with one copy", found).
			do("raise min.insync.replicas", k.alter(t.Name, "min.insync.replicas", rf-1))
	case isr == rf:
		k.add(Warning, label, "%s: one broker outage stalls the topic", found).
			do("lower min.insync.replicas", k.alter(t.Name, "min.insync.replicas", rf-1))
	default:
		k.add(OK, label, "%s", found)
	}
	if t.UncleanElection {
		k.add(Warning, label, "it allows unclean leader elections, which lose acknowledged records").
			do("turn them off", k.alter(t.Name, "unclean.leader.election.enable", false))
	}
}

func (k *cluster) alter(topic, key string, value any) string {
	return fmt.Sprintf(
		"kafka-configs.sh --bootstrap-server %s --alter --entity-type topics --entity-name %s --add-config %s=%v",
		quote.Shell(k.brokers), quote.Shell(topic), key, value)
}

func (k *cluster) missing(label, topic string) {
	c := k.plan.Kafka.CreateTopics
	create := CreateTopicCommand(k.brokers, topic, 6, min(3, k.count))
	switch {
	case !c.Enabled && c.ByBroker:
		k.add(Warning, label, "it does not exist yet: the broker creates it if auto.create.topics.enable is on").
			do("otherwise create it", create)
	case !c.Enabled:
		k.add(Failed, label, "it does not exist").do("create it, or let the relay do it (kafka.create_topics)", create)
	case int(c.ReplicationFactor) > k.count:
		k.cannotCreate(Failed, label, "it does not exist, and")
	default:
		k.add(OK, label, "it does not exist yet: the relay creates it with %s partitions, replication factor %s",
			countOrDefault(int(c.Partitions)), countOrDefault(int(c.ReplicationFactor)))
	}
}

// cannotCreate adds the item for a replication factor above the number of brokers.
func (k *cluster) cannotCreate(state State, label, subject string) {
	k.add(state, label, "%s cannot be created with kafka.create_topics.replication_factor %d on %d brokers",
		subject, k.plan.Kafka.CreateTopics.ReplicationFactor, k.count).
		do(fmt.Sprintf("set kafka.create_topics.replication_factor to %d, or to -1 for the broker's default",
			min(3, k.count)))
}

func countOrDefault(n int) string {
	if n < 1 {
		return "-1 (the broker's default)"
	}
	return strconv.Itoa(n)
}

// patterns checks the existing topics of the rules whose topic names come from rows.
func (k *cluster) patterns(ctx context.Context, uses []router.TopicUse, done []string) {
	var existing []string
	var err error
	asked := false
	seen := map[string]bool{}
	for _, name := range done {
		seen[name] = true
	}
	said := map[string]bool{}
	for _, u := range uses {
		if u.Topic != "" || said[u.Template] {
			continue
		}
		said[u.Template] = true
		label := "topics " + u.Template
		if !asked {
			asked = true
			existing, err = kafka.ListTopics(ctx, k.plan.Kafka)
		}
		if err != nil {
			k.add(Unknown, label, "the topics of the cluster cannot be listed: %v", err)
			continue
		}
		var fresh []string
		matching := 0
		for _, name := range existing {
			if !u.Matches(name) {
				continue
			}
			matching++
			if !seen[name] {
				seen[name] = true
				fresh = append(fresh, name)
			}
		}
		k.pattern(ctx, label, matching, fresh)
	}
}

// maxMatching bounds how many topics of a pattern are checked individually.
const maxMatching = 50

func (k *cluster) pattern(ctx context.Context, label string, matching int, fresh []string) {
	created := k.plan.Kafka.CreateTopics.Enabled
	tooFewBrokers := created && int(k.plan.Kafka.CreateTopics.ReplicationFactor) > k.count
	switch {
	case tooFewBrokers && matching == 0:
		k.cannotCreate(Failed, label, "no topic matches yet, and one")
	case tooFewBrokers:
		k.cannotCreate(Warning, label, fmt.Sprintf("%d topics of the cluster match, but another", matching))
	case matching > 0:
		k.add(OK, label, "%d topics of the cluster match", matching)
	case created:
		k.add(OK, label, "no topic matches yet: the relay creates them")
	case k.plan.Kafka.CreateTopics.ByBroker:
		k.add(OK, label, "no topic matches yet: the broker creates them if auto.create.topics.enable is on")
	default:
		k.add(Warning, label, "names come from rows, and no topic matches yet: a row waits until its topic exists").
			do("create a topic for each value, or let the relay do it (kafka.create_topics)",
				CreateTopicCommand(k.brokers, "<topic>", 6, min(3, k.count)))
	}
	if len(fresh) == 0 {
		return
	}
	if len(fresh) > maxMatching {
		k.add(Unknown, label, "%d of them were not checked", len(fresh)-maxMatching)
		fresh = fresh[:maxMatching]
	}
	in, err := kafka.Inspect(ctx, k.plan.Kafka, fresh)
	if in == nil || err != nil || len(in.Topics) == 0 {
		k.add(Unknown, label, "cannot be checked: %v", errors.Join(err, ctx.Err()))
		return
	}
	var items []Item
	anyUsable := false
	for i := range in.Topics {
		one := *k
		one.items = nil
		one.topic(&in.Topics[i])
		items = append(items, one.items...)
		anyUsable = anyUsable || usable(one.items)
	}
	if anyUsable { // the others may belong to another service
		tolerate(items)
	}
	k.items = append(k.items, mergeRepeats(label, items)...)
}

// mergeRepeats turns a warning that several topics share into one item, with the commands for all of them.
func mergeRepeats(label string, items []Item) (merged []Item) {
	const mostNamed = 3
	groups := map[string][]Item{}
	for _, item := range items {
		groups[item.Detail] = append(groups[item.Detail], item)
	}
	for _, item := range items {
		group := groups[item.Detail]
		if len(group) == 1 || item.State == OK || item.State == Failed {
			merged = append(merged, item)
			continue
		}
		if item.Name != group[0].Name {
			continue
		}
		var names, commands []string
		for _, one := range group {
			names = append(names, strings.TrimPrefix(one.Name, "topic "))
			commands = append(commands, one.Commands...)
		}
		list := strings.Join(names[:min(len(names), mostNamed)], ", ")
		if len(names) > mostNamed {
			list += fmt.Sprintf(" and %d more", len(names)-mostNamed)
		}
		item.Name = label
		item.Detail = "each of " + list + ": " + item.Detail
		item.Commands = commands
		merged = append(merged, item)
	}
	return merged
}
