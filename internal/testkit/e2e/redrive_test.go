package e2e_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// deadLetter runs a dead-letter command and checks its exit code.
func (l *lettersLoad) deadLetter(code int, args ...string) e2e.Output {
	l.t.Helper()
	out, err := l.site.Command(testContext(l.t), append([]string{"dead-letter"}, args...)...)
	if err != nil || out.Code != code {
		l.t.Fatalf("%v: exit code %d, want %d: %v\n%s%s", args, out.Code, code, err, out.Stdout, out.Stderr)
	}
	return out
}

// wantListed compares the ids and states that list prints.
func (l *lettersLoad) wantListed(want string, args ...string) {
	l.t.Helper()
	var got []string
	for line := range strings.Lines(l.deadLetter(0, append([]string{"list", "--json"}, args...)...).Stdout) {
		var e struct {
			ID                  string
			Redriven, Discarded bool
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			l.t.Fatal(err)
		}
		if e.Redriven {
			e.ID += ":published"
		}
		if e.Discarded {
			e.ID += ":discarded"
		}
		got = append(got, e.ID)
	}
	if !slices.Equal(got, strings.Fields(want)) {
		l.t.Errorf("list %v shows %v, want %s", args, got, want)
	}
}

// followAdvice runs the discard command at the end of an error message.
func (l *lettersLoad) followAdvice(out e2e.Output, more ...string) {
	l.t.Helper()
	_, command, _ := strings.Cut(out.Stderr, ": outbox-relay dead-letter discard ")
	l.deadLetter(0, slices.Concat([]string{"discard"}, strings.Fields(command), more)...)
}

var hostileTopic = &badKind{change: func(_ *lettersLoad, r *letterRow) { r.topic = "a\x1b[2J\nb\tc" }}

// relayRows relays one row of each kind, all with one key; nil is a good row.
func (l *lettersLoad) relayRows(kinds ...*badKind) *e2e.Relay {
	l.t.Helper()
	l.narrow()
	r := start(l.t, l.site, e2e.RelayOptions{})
	for _, kind := range kinds {
		l.row(kind, 1)
	}
	l.write(l.rows)
	waitRelayed(l.t, l.site, r)
	return r
}

func TestUnpublishableDeadLetterStaysListedUntilDiscarded(t *testing.T) {
	t.Parallel()
	l := newLetters(t, "dead_letter", false)
	stop(t, l.relayRows(hostileTopic, &badKinds[0]))
	l.widen(false)
	if table := l.deadLetter(0, "list").Stdout; !strings.Contains(table, `a\x1b[2J\nb\tc`) {
		t.Errorf("list does not escape the topic: %q", table)
	}
	l.deadLetter(1, "redrive")
	out := l.deadLetter(1, "redrive")
	l.followAdvice(out, "--dry-run")
	for _, args := range [][]string{{}, {"7"}, {"0:-1"}, {"0:0", "--unpublishable"}} {
		l.deadLetter(64, append([]string{"discard"}, args...)...)
	}
	l.wantListed("1")
	l.wantListed("1", "--set", "poison.policy=halt")
	l.wantListed("1 2:published", "--all")
	l.followAdvice(out)
	l.deadLetter(0, "redrive")
	l.wantListed("")
	l.wantListed("1:discarded 2:published", "--all")
	if got, again := l.published(); fmt.Sprint(got[stream{l.topics[0], "k0"}]) != "[2]" || again > 0 {
		t.Errorf("published %v with %d duplicates", got, again)
	}
}

func TestDiscardingARejectedDeadLetterFreesThoseAfterIt(t *testing.T) {
	t.Parallel()
	l := newLetters(t, "dead_letter, park_keys: true", false)
	r := l.relayRows(&badKinds[0], nil, &badKinds[0])
	waitStatus(t, r, "the key is parked", func(s status.Status) bool { return s.Sink.ParkedKeys == 1 })
	l.followAdvice(l.deadLetter(1, "redrive"))
	l.wantListed("2 3")
	l.followAdvice(l.deadLetter(1, "redrive"))
	waitStatus(t, r, "the key is released", func(s status.Status) bool { return s.Sink.ParkedKeys == 0 })
	l.wantListed("1:discarded 2:published 3:discarded", "--all")
	stop(t, r)
}

func TestRowSkippedToARulesOwnTopicIsListedAndPublishedUnderHalt(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic, dead := k.NewTopic(t, 1, map[string]string{"max.message.bytes": "2000"}), k.NewTopic(t, 1, nil)
	l := &lettersLoad{t: t, site: site(t, e2e.SiteOptions{Kafka: k, Rules: fmt.Sprintf(
		`  - {table: <database>.o, preset: none, topic: %s, key: "{id}", value: "{v}", poison: {topic: %s},
     headers: [{name: id, value: "{id}"}]}
`, topic, dead)})}
	l.exec(l.site.DB, "CREATE TABLE o (id INT PRIMARY KEY, v TEXT)")
	r := start(t, l.site, e2e.RelayOptions{Args: []string{"--set", "kafka.compression=none"}})
	l.exec(l.site.DB, "INSERT INTO o VALUES (1, REPEAT('x', 5000)), (2, 'y')")
	var halt *status.Halt
	waitStatus(t, r, "it halts", func(s status.Status) bool { halt = s.Halt; return halt != nil })
	if out, err := r.Command(testContext(t), "skip", halt.Position, "--dead-letter"); err != nil || out.Code != 0 {
		t.Fatalf("skip: %+v, %v", out, err)
	}
	waitRelayed(t, l.site, r)
	stop(t, r)
	l.wantListed("1")
	l.deadLetter(0, "redrive", "--set", "kafka.compression=lz4")
	l.wantListed("1:published", "--all")
}
