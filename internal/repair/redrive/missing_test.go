package redrive_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAMissingTopicNeitherBlocksNorRepeatsOtherDeadLetters(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "")
	good, missing := f.target, f.target+"-typo"
	for _, f.target = range []string{missing, good, missing, good} {
		f.append("p")
	}
	var why string
	plan := deadletter.Plan{OnFailure: func(_ *deadletter.Entry, err error) { why = err.Error() }}
	got, err := f.open().Publish(t.Context(), deadletter.Plan{DryRun: true})
	if got.Published != 2 || got.Refused != 2 || err != nil {
		t.Fatalf("the dry run: %+v, %v", got, err)
	}
	for _, want := range []int{2, 0} {
		got, err = f.open().Publish(t.Context(), plan)
		named := got.Refused == 2 && strings.Contains(why, missing)
		if got.Published != want || err != nil || !named || f.states() != "p+p+" {
			t.Fatalf("want %d published: %+v, %v, %s", want, got, err, f.states())
		}
	}

	f.must(f.discard(2))
	f.must(sandbox.SharedKafka(t).CreateTopic(t.Context(), missing, 1, 1, nil))
	got, err = f.open().Publish(t.Context(), plan)
	if got.Published != 1 || err != nil || f.states() != "++-+" {
		t.Errorf("with the topic: %+v, %v, %s", got, err, f.states())
	}
	if warnings := f.open().Warnings(); len(warnings) > 0 {
		t.Error(warnings)
	}
}
