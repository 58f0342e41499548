package preflight

import (
	"context"
	"errors"
	"slices"
	"strings"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// patterns checks the rules whose topic names come from rows. done are the topics that have their own items, and rows
// those among them that take rows.
func (k *cluster) patterns(ctx context.Context, uses []router.TopicUse, done, rows []string) {
	uses = slices.DeleteFunc(slices.Clone(uses), func(u router.TopicUse) bool { return u.Topic != "" })
	if len(uses) == 0 {
		return
	}
	var visible []string
	err := k.askerErr
	if err == nil {
		visible, err = k.asker.Visible()
	}
	seen := map[string]bool{}
	for _, name := range done {
		seen[name] = true
	}
	said := map[[2]string]bool{}
	closed := map[string]bool{} // the templates that allow no topic, which one ACL mends
	for _, u := range uses {
		// A broker hides the topics that the user may not see, but says by name whether it would allow one.
		probe := prefixOf(u) + admin.ProbeSuffix
		if said[[2]string{u.Template, probe}] {
			continue
		}
		said[[2]string{u.Template, probe}] = true
		label := "topics " + u.Template
		if err != nil {
			k.unasked(label, "the topics of the cluster cannot be listed: %v", err)
			continue
		}
		matching := slices.DeleteFunc(slices.Clone(visible), func(name string) bool {
			return !u.Matches(name) || slices.Contains(done, name) && !slices.Contains(rows, name)
		})
		if !k.patternAllowed(label, probe, matching) {
			closed[u.Template] = true
			continue
		}
		var fresh []string
		for _, name := range matching {
			if !seen[name] {
				seen[name] = true
				fresh = append(fresh, name)
			}
		}
		k.pattern(label, probe, len(matching))
		if prefixOf(u) != "" {
			k.matchingTopics(ctx, label, fresh, false)
			continue
		}

		from := len(k.items)
		used := k.withoutUnused(ctx, label, fresh)
		k.matchingTopics(ctx, label, used, true)
		if len(used) < len(fresh) { // a sample must not keep a standby from taking over
			tolerate(k.items[from:])
		}
	}

	if err == nil && k.plan.SampleTopics {
		uses = slices.DeleteFunc(uses, func(u router.TopicUse) bool { return closed[u.Template] })
		k.hiddenTopics(ctx, uses, done, visible)
	}
}

// hiddenTopics reports the topics of recent rows that do not exist, or that the user may not write to. Kafka usually
// does not list the latter: either the user's ACLs name single topics, or another user's ACL has closed a topic whose
// prefix is open. known are the topics that were checked by name, and visible are those that Kafka lists.
func (k *cluster) hiddenTopics(ctx context.Context, uses []router.TopicUse, known, visible []string) {
	var named []string
	for _, u := range uses {
		recent, err := k.plan.recentTopics(ctx, u)
		if err != nil {
			k.add(Unknown, checks.RowTopics, "an ACL may be missing for %s, because the rows that determine those topics "+
				"cannot be read: %v", u.Template, err)
		}
		named = append(named, recent...)
	}
	slices.Sort(named)
	named = slices.DeleteFunc(slices.Compact(named), func(topic string) bool { return slices.Contains(known, topic) })

	k.askAbout(named)
	for _, topic := range named {
		if k.denied[topic].Has(admin.Write) {
			k.hiddenTopic(topic)
		} else if !slices.Contains(visible, topic) {
			k.missingRowTopic(topic)
		}
	}
}

// missingRowTopic warns of a topic that recent rows use and that does not exist, unless the topic will be created.
// Whether those rows are going to be published depends on settings that this package does not have, so the check
// command finds the item by its id, and decides whether it is a failure.
func (k *cluster) missingRowTopic(topic string) {
	one := *k
	one.items = nil
	one.missing("topic "+topic, topic)

	if item := one.items[0]; item.State == Failed {
		item.ID.Name, item.ID.Subject = checks.TopicExists, topic
		item.State, item.Effect, item.Detail = Warning, Tolerated, "recent rows use this topic, but "+item.Detail
		k.items = append(k.items, item)
	}
}

// hiddenTopic adds the item for a topic that recent rows use and that the user may not write to. The item keeps the
// command for the ACL even if those rows were discarded, because newer rows may need the topic.
func (k *cluster) hiddenTopic(topic string) {
	state, detail := Failed, "recent rows use this topic, but the user may not write to it"
	switch c := k.plan.stored; {
	case c == nil:
	case wasDiscarded(c, topic):
		state, detail = OK, "rows for this topic were discarded on purpose; the user needs an ACL only if new rows use it"
	default:
		state = Warning // the rows may be those of an earlier rule
	}

	k.items = slices.DeleteFunc(k.items, func(earlier Item) bool { return earlier.Name == "topic "+topic })
	k.unwritable(state, "topic "+topic, topic, detail)
	item := k.items[len(k.items)-1].with(Tolerated) // the other topics would flow
	item.ID.Name, item.ID.Subject = checks.TopicWritable, topic
}

// wasDiscarded reports whether an operator has discarded the rows that were waiting for a topic, and the checkpoint
// lists no rows that have been waiting for it since.
func wasDiscarded(c *checkpoint.Checkpoint, topic string) bool {
	waits := func(w checkpoint.WaitingTopics) bool { return slices.Contains(w.Topics, topic) }
	if c.Stalled != nil && slices.ContainsFunc(c.Stalled.Waiting, waits) {
		return false
	}

	history := rulehistory.Decode(c.RuleHistory)
	return history != nil && slices.ContainsFunc(history.Skips, func(s rulehistory.Skip) bool { return s.Topic == topic })
}

// withoutUnused leaves out the topics that seem to be those of other teams, and says so.
func (k *cluster) withoutUnused(ctx context.Context, label string, topics []string) []string {
	unused := k.plan.unusedTopics(ctx, topics)
	if len(unused) > 0 {
		k.add(OK, label, "not checked: %s that no recent row uses", quote.Count(len(unused), "topic"))
	}
	return slices.DeleteFunc(topics, func(name string) bool { return slices.Contains(unused, name) })
}

// patternAllowed checks the ACLs for a template, and reports whether any row could be published. ACLs for single topics
// are valid, so the topics that the user can write decide. Only if there is none does the probe.
func (k *cluster) patternAllowed(label, probe string, matching []string) bool {
	k.askAbout(append(slices.Clone(matching), probe))
	writable := slices.DeleteFunc(slices.Clone(matching), func(name string) bool {
		return k.denied[name].Has(admin.Write)
	})
	switch {
	case len(writable) > 0:
		if k.denied[probe].Has(admin.Write) {
			k.singleTopics = append(k.singleTopics, probe)
		}
		k.lacks(label, k.rowNeeds(), writable, func(topic string) string { return "topic " + topic })
	case k.denied[probe].Has(admin.Write):
		k.unwritable(Failed, label, probe,
			"the user lacks Write on all of these topics; Kafka does not list the topics that the user may not see")
		return false
	default:
		k.lacks(label, k.rowNeeds(), []string{probe}, func(string) string { return "these topics" })
	}
	return true
}

// pattern says whether the topics of a template exist, or will be created.
func (k *cluster) pattern(label, probe string, matching int) {
	created := k.plan.Kafka.CreateTopics.Enabled
	tooFewBrokers := created && int(k.plan.Kafka.CreateTopics.ReplicationFactor) > k.count
	found := quote.Counted(matching, "topic of the cluster matches", "topics of the cluster match")
	switch {
	case tooFewBrokers && matching == 0:
		k.cannotCreate(Failed, label, "no topic matches yet, and one")
	case tooFewBrokers:
		k.cannotCreate(Warning, label, found+", but another")
	case k.denied[probe].Has(admin.Write):
		k.add(OK, label, "%s; the ACLs cover individual topics, so a row for any other topic will stall", found)
	case matching == 0 && k.mayNotCreate(Failed, label, probe, "no topic matches yet, and the user may not create one"):
	case matching > 0 && k.mayNotCreate(Warning, label, probe, found+", but the user may not create another"):
	case matching > 0:
		k.add(OK, label, "%s", found)
	case created:
		k.add(OK, label, "no topic matches yet; the relay creates topics when they are needed")
	case k.plan.Kafka.CreateTopics.ByBroker:
		k.add(OK, label, "no topic matches yet; the broker creates topics if auto.create.topics.enable is on")
	default:
		k.add(Warning, label, "the topic names come from the rows, and no topic matches yet; a row waits until "+
			"its topic exists").
			do("create a topic for each value, or let the relay create topics (kafka.create_topics)",
				k.commands.CreateRowTopic("<topic>", 6, k.count))
	}
}

// maxMatching bounds how many topics of a pattern are checked individually.
const maxMatching = 50

// matchingTopics checks the existing topics of a template. One without a prefix matches those of other teams too, so
// its warnings get no command that would change them.
func (k *cluster) matchingTopics(ctx context.Context, label string, fresh []string, unprefixed bool) {
	if len(fresh) == 0 {
		return
	}
	if len(fresh) > maxMatching {
		k.add(Unknown, label, "%d of these topics were not checked", len(fresh)-maxMatching)
		fresh = fresh[:maxMatching]
	}
	in, err := publisher.InspectTopics(ctx, k.plan.Kafka, fresh)
	if in == nil || err != nil || len(in.Topics) == 0 {
		k.unasked(label, "cannot be checked: %v", errors.Join(err, ctx.Err()))
		return
	}

	// Another application may have deleted its topic since the listing. Such a topic must not be reported as missing,
	// because matching the template does not mean that any row needs the topic.
	in.Topics = slices.DeleteFunc(in.Topics, func(t publisher.TopicInspection) bool { return !t.Exists && t.Err == nil })

	var items []Item
	anyUsable := false
	for i := range in.Topics {
		one := *k
		one.items = nil
		if t := &in.Topics[i]; k.denied[t.Name].Has(admin.Write) { // it may belong to another service
			one.unwritable(Warning, "topic "+t.Name, t.Name, "the user may not write to this topic, so a row for "+
				"it would stall")
		} else {
			one.topic(t, nil)
			k.addRowTopic(t)
			anyUsable = anyUsable || usable(one.items)
			if unprefixed {
				withholdCommands(one.items)
			}
		}
		items = append(items, one.items...)
	}
	if anyUsable { // the others may belong to another service
		tolerate(items)
	}
	k.items = append(k.items, mergeRepeats(label, items)...)
}

func withholdCommands(items []Item) {
	for i := range items {
		if items[i].State == Warning {
			items[i].do("change only topics that are yours; the rule also matches other applications' topics, unless the " +
				"ACLs hide them")
		}
	}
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
		var names, commands, acls []string
		for _, one := range group {
			names = append(names, strings.TrimPrefix(one.Name, "topic "))
			commands = appendNew(commands, one.Commands...)
			acls = appendNew(acls, one.MissingACLs...)
		}
		item.Name = label
		item.Detail = "each of " + quote.List(names, mostNamed) + ": " + item.Detail
		item.Commands, item.MissingACLs = commands, acls
		merged = append(merged, item)
	}
	return merged
}
