package scaffold

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/naming"
	"outbox-relay/router"
)

// What applications call the columns of an outbox, the most telling name first.
const (
	topicNames = "topic kafka_topic topic_name destination destination_address channel queue_name queue exchange"
	keyNames   = "message_key kafka_key event_key record_key key aggregate_id aggregate_uuid aggregate_root_id " +
		"aggregate_identifier entity_id stream_id partition_key ordering_key"
	aggregateNames = "aggregate_type aggregate_name entity_type aggregate"
	typeNames      = "event_type event_name event_class message_type payload_type type kind name"
	headerNames    = "headers message_headers kafka_headers metadata"
	eventIDNames   = "event_id message_id msg_id uuid guid event_uuid message_uuid event_guid idempotency_key dedup_key " +
		"deduplication_key deduplication_id"
)

func (t *table) id() *event.Column {
	return cmp.Or(t.find("id event_id message_id uuid"), t.only(isKey))
}

// headers returns the column that holds a record's headers, or nil.
func (t *table) headers() *event.Column {
	named := func(c *event.Column) bool { return naming.HasWord(c.Name, "headers") }
	return cmp.Or(t.findPrefixed(headerNames), t.only(named))
}

// addEventIDs makes headers of the ids that consumers can deduplicate by.
func (t *table) addEventIDs() {
	for _, c := range t.unused() {
		if isNamed(c, eventIDNames) {
			t.header(c.Name, c)
		}
	}
}

// repeatRowID does for a rule without a preset what the preset outbox does by itself; see router.RowIDHeader.
func (t *table) repeatRowID() {
	hasEventID := slices.ContainsFunc(t.rule.Headers, func(h config.Header) bool {
		c := t.find(h.Name)
		return c != nil && isNamed(c, eventIDNames) && !c.Nullable
	})
	if t.rule.Preset == config.PresetNone && !hasEventID {
		t.header(router.RowIDHeader, t.id())
	}
}

func (t *table) looksLikeOutbox() bool {
	name := naming.Fold(t.rule.Table.Table)
	if strings.Contains(name, "archive") || strings.Contains(name, "inbox") {
		return false
	}
	return t.framework() != nil || t.payload() != nil &&
		(strings.Contains(name, "outbox") || t.find("topic aggregate_type") != nil && t.findPrefixed(keyNames) != nil)
}

// guess builds a rule from the names of the columns.
func (t *table) guess() error {
	payload, topic, kind := t.payload(), t.findPrefixed(topicNames), t.findPrefixed(typeNames)
	switch {
	case payload != nil:
		t.doubtPayload()
	case t.hasRecords:
		payload = &t.columns[0] // any rule will do to find the rows' records
		t.doubt(aboutValue, "no column looks like a payload, and the records show none; set value (docs/build/rules.md)")
	default:
		return errors.New("no column looks like a payload; if another program publishes the table, add --topics; " +
			`otherwise start from "outbox-relay config example" and docs/build/rules.md`)
	}

	t.assume(aboutRule, "Guessed from the columns and sampled rows, with %s as the value. Check the topic and the key.",
		payload.Name)
	if topic != nil || !t.usePreset() {
		t.rule.Preset, t.rule.Topic, t.rule.Value = config.PresetNone, "{@table|topic}", "{"+operand(payload)+"}"
		if c := cmp.Or(topic, t.find(aggregateNames)); c != nil {
			t.rule.Topic = t.topicOf(c)
		}
		t.guessKey()
		t.header("id", t.id())
		t.header("event_type", kind)
	}
	t.guessPartitionKey()
	if payload.Nullable {
		t.assume(aboutValue, "A NULL in %s halts the relay. To publish it as a null value, add tombstone: true.",
			payload.Name)
	}
	t.addEventIDs()
	t.repeatRowID()
	t.spreadHeaders()
	return nil
}

// guessPartitionKey leaves out a column that is empty in sampled rows: all their records would go to one partition.
func (t *table) guessPartitionKey() {
	c := t.find("partition_key")
	if c == nil || c == t.findPrefixed(keyNames) {
		return
	}

	if t.emptyPartitionKey {
		t.assume(aboutRule, "%s does not choose the partition, because it is empty in sampled rows.", c.Name)
		return
	}
	t.rule.PartitionKey = "{" + readable(c) + "}"
}

func (t *table) topicOf(c *event.Column) string {
	if c.Nullable {
		return "{" + operand(c) + "|or:@table|topic}"
	}
	return "{" + operand(c) + "|topic}"
}

// usePreset chooses the outbox preset if the table has all its columns under some name.
func (t *table) usePreset() bool {
	columns := map[string]*event.Column{
		"id": t.id(), "aggregate_type": t.find(aggregateNames), "aggregate_id": t.findPrefixed(keyNames),
		"event_type": t.findPrefixed(typeNames), "payload": t.payload(),
	}
	if c := t.find("idempotency_key"); c != nil {
		columns["idempotency_key"] = c
	}
	renamed := map[string]string{}
	for name, c := range columns {
		if c == nil {
			return false
		}
		if !strings.EqualFold(readable(c), name) {
			renamed[name] = readable(c)
		}
	}
	t.rule.Preset, t.rule.Columns = config.PresetOutbox, renamed
	if kind := columns["aggregate_type"]; kind.Nullable {
		t.rule.Topic = "outbox.event." + t.topicOf(kind)
	}
	if columns["aggregate_id"].Nullable {
		t.rule.NullKey = config.PolicyAllow
	}
	return true
}

func (t *table) guessKey() {
	key, id := t.findPrefixed(keyNames), t.id()
	members := t.commonIDMembers()
	if key == nil {
		key = t.chooseIDColumn(members)
	}

	switch {
	case key != nil:
		t.rule.Key = "{" + readable(key) + "}"
		if key.Nullable {
			t.rule.NullKey = config.PolicyAllow
		}
	case id == nil:
		t.rule.NullKey = config.PolicyAllow
		t.assume(aboutKey, "No column looks like a key, so the records have none and are not ordered.")
	case len(members) > 0:
		member := members[0]
		if len(members) > 1 {
			t.doubt(aboutKey, "the key may be any of the payload's %.300s; the rule takes %s"+howToConfirmKey,
				strings.Join(members, ", "), member)
		}
		t.rule.Key = "{" + operand(t.payload()) + "->>$." + member + "|or:" + operand(id) + "}"
		t.assume(aboutKey, "The key is the member %s, which every sampled payload has.", member)
	default:
		t.rule.Key = "{" + readable(id) + "}"
		t.assume(aboutKey,
			"The key is the row's id, so the records are not ordered. If the payload has a better one, name it as in "+
				"{%s->>$.orderId}",
			operand(cmp.Or(t.payload(), id)))
	}
}

var (
	idMember      = regexp.MustCompile(`^[A-Za-z]\w{0,60}(Id|ID|_id|Uuid|_uuid)$`)
	notAnEntityID = regexp.MustCompile(`(?i)^(event|message|trace|span|request|correlation|causation)`)
)

// howToConfirmKey ends a doubt about the key. No flag answers that doubt, so init exits with 1 every time.
const howToConfirmKey = "; if that is right, use the printed file as it is, and otherwise edit key in the file"

// notEntityWords occur in the names of columns that identify a message, its sender or its kind, such as worker_id.
const notEntityWords = senderWords + " lock claim worker processor listener instance batch msg outbox " +
	"idempotency dedup deduplication trace span status state type schema topic partition"

// chooseIDColumn returns a column such as order_id, or nil. A unique column would keep no two events in order. If the
// table or the payload's members offer another key, only the user can know which events must stay in order.
func (t *table) chooseIDColumn(members []string) *event.Column {
	columns := t.all(func(c *event.Column) bool {
		namesEntity := idMember.MatchString(c.Name) && !notAnEntityID.MatchString(c.Name) &&
			!naming.HasWord(c.Name, notEntityWords)
		return namesEntity && c != t.id() && !t.isUnique(c)
	})
	if len(columns) == 0 {
		return nil
	}

	// Prefer a column that the payload repeats. An order's payload usually has the order's id, but seldom the tenant's id.
	first := slices.IndexFunc(columns, func(c *event.Column) bool { return isNamed(c, strings.Join(members, " ")) })
	key, choices := columns[max(first, 0)], names(columns)
	if first < 0 && len(members) > 0 {
		choices += ", or the payload's " + strings.Join(members, ", ")
	}
	if choices != key.Name {
		t.doubt(aboutKey, "the key may be any of %.300s; the rule takes %s"+howToConfirmKey, choices, key.Name)
	}
	t.assume(aboutKey, "The key is the column %s, so the events with the same %[1]s stay in order.", key.Name)
	return key
}

// isUnique reports whether no two rows can have the same value in a column.
func (t *table) isUnique(c *event.Column) bool {
	return c.Name == t.autoIncrement || slices.ContainsFunc(t.described.Indexes, func(index catalog.Index) bool {
		return index.Unique && slices.Equal(index.Columns, []string{c.Name})
	})
}

// commonIDMembers returns the names like orderId that every sampled payload has, the most varied member first.
func (t *table) commonIDMembers() []string {
	samples, values := t.samples[t.payload()], map[string][]string{}
	for _, text := range samples {
		var object map[string]json.RawMessage
		_ = json.Unmarshal([]byte(text), &object) // anything else has no members
		for name, value := range object {
			if idMember.MatchString(name) && !notAnEntityID.MatchString(name) && string(value) != "null" {
				values[name] = append(values[name], string(value))
			}
		}
	}
	distinct := map[string]int{}
	for name, seen := range values {
		if len(seen) == len(samples) {
			slices.Sort(seen)
			distinct[name] = len(slices.Compact(seen))
		}
	}
	return slices.SortedFunc(maps.Keys(distinct), func(a, b string) int {
		return cmp.Or(distinct[b]-distinct[a], strings.Compare(a, b))
	})
}
