package scaffold

import (
	"slices"
	"strings"

	"outbox-relay/config"
)

// Spring Modulith stores an event once for each listener. The one that sends it to Kafka has another class in each
// version, whose name always contains externalizer.
const (
	modulith         = "Spring Modulith"
	externalizer     = "Externalizer"
	externalizedRows = "LISTENER_ID LIKE '%" + externalizer + "%' OR LISTENER_ID = '" + relayListener + "'"
	// relayListener is the id of the listener that keeps the rows coming after a takeover.
	relayListener = "outbox-relay"
)

func (t *table) hasExternalizer() bool {
	return slices.ContainsFunc(t.samples[t.find("listener_id")], func(id string) bool {
		return strings.Contains(id, externalizer) || id == relayListener
	})
}

func (t *table) fillModulith() {
	t.rule.Topic = "{EVENT_TYPE|topic}"
	t.rule.Value = "{SERIALIZED_EVENT}"
	t.guessKey()
	t.header("id", t.id())
	t.repeatRowID()
	t.assume(aboutTopic, topicPerType)
	if t.hasExternalizer() {
		listener := "LISTENER_ID|replace:/.*" + externalizer + ".*/externalizer/"
		t.rule.When = map[string][]string{listener: {"externalizer", relayListener}}
		t.rule.Otherwise = config.PolicyIgnore
		t.note("An event has one row per listener. The rows of the application's own listeners are not published.")
	} else {
		t.note("An event has one row per listener. To publish it once, select one LISTENER_ID with when.")
	}
	t.warn("Spring Modulith writes no row for an event without a listener, so switching externalization off loses events")
	t.warn("in the deployment that does so, add an empty @ApplicationModuleListener(id = %q) for each event type; "+
		"see docs/adopt/frameworks.md", relayListener)
}
