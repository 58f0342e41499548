package problem

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestAWrappedErrorKeepsItsStepsApart(t *testing.T) {
	t.Parallel()
	step := Run(Fix, "create it with", "kafka-topics.sh --create")
	err := fmt.Errorf("loading: %w", Wrap(errors.New("no topic; none at all"), step))
	p := From(TopicStalled, err)
	if p.What != "loading: no topic; none at all" || !reflect.DeepEqual(p.Steps, Steps{step}) || p.Line() != err.Error() {
		t.Errorf("got %+v", p)
	}
	if p := From(SourceWarning, errors.New("a; set b")); p.What != "a; set b" || p.Steps != nil {
		t.Errorf("a plain error became %+v", p)
	}
}

func TestEffectsAreListedUnderTheirCause(t *testing.T) {
	t.Parallel()
	list := List("orders", []Problem{
		{Code: AuditFailing, What: "the audit: refused", AsEffect: "the audit waits", Follows: []Code{TopicStalled}},
		{Code: PossibleLoss, ID: "9f2c41d7"},
		{Code: TopicStalled, Topic: "a", AsEffect: "rows wait", Rows: Rows{Count: 2}, Follows: Outages, Blocks: true},
		{Code: TopicStalled, Topic: "b", AsEffect: "rows wait", Rows: Rows{Count: 3}, Follows: Outages, Blocks: true},
		{Code: KafkaUnavailable, What: "refused", Latent: true},
	})
	if len(list) != 2 || list[1].ID != "9f2c41d7" {
		t.Fatalf("got %+v", list)
	}
	if p := list[0]; p.Code != KafkaUnavailable || !p.Blocks || p.Rows.Count != 5 ||
		!reflect.DeepEqual(p.Effects, []string{"rows wait", "the audit waits"}) {
		t.Errorf("got %+v", p)
	}
}

func TestABriefCauseWithoutEffectsIsNotListed(t *testing.T) {
	t.Parallel()
	if list := List("orders", []Problem{{Code: MySQLUnavailable, Latent: true}}); list == nil || len(list) > 0 {
		t.Errorf("got %#v", list)
	}
}

func TestIDsDependOnTheSubjectAndNotOnTheText(t *testing.T) {
	t.Parallel()
	id := func(relay string, p Problem) string { return List(relay, []Problem{p})[0].ID }
	a := id("orders", Problem{Code: TopicStalled, Topic: "a", What: "for 1 s"})
	if a != id("orders", Problem{Code: TopicStalled, Topic: "a", What: "for 2 s"}) {
		t.Error("the id follows the text")
	}
	if a == id("orders", Problem{Code: TopicStalled, Topic: "b"}) ||
		a == id("other", Problem{Code: TopicStalled, Topic: "a"}) {
		t.Error("two topics or relays share an id")
	}
	if twins := List("orders", []Problem{{Code: SourceWarning}, {Code: SourceWarning}}); twins[0].ID == twins[1].ID {
		t.Error("two problems share an id")
	}
}

func TestCommandsGetOnlyTheFlagsThatTheyTake(t *testing.T) {
	t.Parallel()
	f := Flags{Config: " --config '/a b'", Source: "s 1", Stdout: true}
	for command, flags := range map[string]string{
		"outbox-relay status":                         " --config '/a b' --source 's 1'",
		"outbox-relay config grants --kafka":          " --config '/a b' --source 's 1'",
		"outbox-relay dead-letter list":               " --config '/a b' --source 's 1'",
		"outbox-relay checkpoint set ''":              " --config '/a b' --source 's 1' --sink stdout",
		"outbox-relay run --assume-columns 'a:1 o'":   " --config '/a b' --sink stdout",
		"kafka-topics.sh --topic outbox-relay status": "",
		"outbox-relay schema":                         "",
		"":                                            "",
	} {
		if got := f.Complete(command); got != command+flags {
			t.Errorf("got %q, want %q", got, command+flags)
		}
	}
	f = Flags{Config: " --set checkpoint.store=kafka"}
	reset := f.Complete("outbox-relay checkpoint reset --set checkpoint.store=mysql")
	if !strings.HasSuffix(reset, "store=kafka --set checkpoint.store=mysql") {
		t.Errorf("this resets the run's store, not the one that it names: %s", reset)
	}
	if got := (Flags{Stdout: true, DryRun: true}).Complete("outbox-relay run"); got != "outbox-relay run --dry-run" {
		t.Errorf("a dry run prints %q", got)
	}
}

func TestOneSemicolonFollowsAStatement(t *testing.T) {
	t.Parallel()
	denied := Wrap(errors.New("denied"), Run(Fix, "run", "GRANT a;"), Run(Fix, "and", "GRANT b;"))
	const want = "denied; run: GRANT a; and: GRANT b;"
	if got := OneLine(errors.Join(denied, denied).Error()); got != want+" "+want {
		t.Errorf("got %s", got)
	}
}

func TestALockIsListedOnce(t *testing.T) {
	t.Parallel()
	locked := func(code Code, table, effect string) Problem {
		p := From(code, fmt.Errorf("table %s: %w", table, ErrLocked))
		if code == TableFailing {
			p.Subject, p.Effects = table, []string{effect}
			return p
		}
		return p.Following(Outages, effect)
	}
	list := List("r", []Problem{
		locked(AuditFailing, "a", "the audit waits"),
		locked(TableFailing, "b", "its rows are not marked"),
		New(RetentionFailing, "another cause"),
		locked(CheckpointFailing, "checkpoints", "the checkpoint is not saved"),
	})
	want := []string{"table b: its rows are not marked", "the audit waits"}
	if len(list) != 2 || list[0].Code != CheckpointFailing || !slices.Equal(list[0].Effects, want) {
		t.Errorf("got %+v", list)
	}
}

func TestJoinedErrorsBecomeOneLineWithOneCopyOfTheirSteps(t *testing.T) {
	t.Parallel()
	silent := func(broker string) error { return Wrap(errors.New(broker+" is silent"), Do("start it")) }
	for _, c := range []struct {
		err  error
		want string
	}{
		{errors.Join(silent("a"), silent("b")), "a is silent; b is silent"},
		{fmt.Errorf("loading: %w", errors.Join(silent("a"), errors.New("too late"))), "loading: a is silent; too late"},
		{silent("a\nb"), "a\nb is silent"},
	} {
		if p := From(KafkaUnavailable, c.err); p.What != c.want || p.Steps.Line() != "start it" {
			t.Errorf("got %q with the steps %q, want %q", p.What, p.Steps.Line(), c.want)
		}
	}
}
