package scaffold

import (
	"encoding/json"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/table/naming"
)

func (t *table) fillWatermill() {
	t.rule.NullKey = config.PolicyAllow
	if !t.feedsForwarder() {
		t.rule.Topic, t.rule.Value = "{@table|replace:/^watermill_//|topic}", "{payload|or:''}"
		t.spreadHeaders()
		t.assume(aboutKey, `The records have no key. To keep them in order, add partition_key: "{@table}".`)
		return
	}
	t.rule.Topic, t.rule.Value = "{payload->>$.destination_topic}", "{payload->>$.payload|from_base64}"
	t.rule.Tombstone = true
	t.rule.Headers = []config.Header{
		{Name: "_watermill_message_uuid", Value: "{payload->>$.uuid}"}, {Name: "*", Value: "{payload->$.metadata}"},
	}
	t.note("The rows are envelopes of the forwarder. The rule publishes what is inside, as the forwarder does.")
	t.assume(aboutKey,
		"The records have no key, as with the default marshaler. With another, set key, and kafka.partitioner: fnv1a.")
}

// feedsForwarder reports whether a table of Watermill holds the forwarder's envelopes. Without rows, its name decides.
func (t *table) feedsForwarder() bool {
	samples := t.samples[t.find("payload")]
	if len(samples) == 0 {
		t.note("No row shows whether the forwarder reads this table, so its name has decided. Confirm that with --topics.")
		name := naming.Fold(t.rule.Table.Table)
		return strings.Contains(name, "forward") || strings.Contains(name, "outbox")
	}
	others := slices.DeleteFunc(slices.Clone(samples), isForwarderEnvelope)
	if len(others) > 0 && len(others) < len(samples) {
		t.ask("only some rows are envelopes of Watermill's forwarder; the others halt the relay, " +
			"so give them a rule of their own")
	}
	return len(others) < len(samples)
}

func isForwarderEnvelope(payload string) bool {
	var members map[string]json.RawMessage
	_ = json.Unmarshal([]byte(payload), &members) // anything else has no members
	return members["destination_topic"] != nil && members["uuid"] != nil && members["payload"] != nil
}
