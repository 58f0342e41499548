package relay

import (
	"cmp"
	"context"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/gaps"
)

// A target that cannot be read back, such as standard output, leaves out most parts of Target. The types in this file
// take their places, so that the rest of the relay need not ask which parts exist.

// complete fills in the interfaces that were left out.
func (t *Target) complete() {
	t.Reviewer = cmp.Or[Reviewer](t.Reviewer, noReviewer{})
	t.Gaps = cmp.Or[Gaps](t.Gaps, noGaps{})
	t.Cluster = cmp.Or[Cluster](t.Cluster, noCluster{})
	t.DeadLetterTopics = cmp.Or[DeadLetterTopics](t.DeadLetterTopics, noDeadLetters{})
	t.DeadLetters = cmp.Or[DeadLetters](t.DeadLetters, noDeadLetters{})
}

type noReviewer struct{}

func (noReviewer) Omitted(context.Context) *loss.Loss   { return nil }
func (noReviewer) RaiseIDs(string, uint64) problem.Step { return raiseIDsByHand }

func (noReviewer) Review(context.Context, *checkpoint.Checkpoint, bool) *problem.Problem { return nil }

func (noReviewer) ReviewIDs(_ context.Context, _ string, _, _ checkpoint.HighestID) *problem.Problem {
	return nil
}

type noGaps struct{}

func (noGaps) Elsewhere() []string                                                     { return nil }
func (noGaps) Narrowed(*checkpoint.Checkpoint) []string                                { return nil }
func (noGaps) Offered(context.Context) ([]checkpoint.Gap, error)                       { return nil, nil }
func (noGaps) Inherit(context.Context, *checkpoint.Checkpoint, []checkpoint.Gap) error { return nil }
func (noGaps) Examine(context.Context, checkpoint.Gap) (gaps.Evidence, error) {
	return gaps.Evidence{}, nil
}

type noCluster struct{}

func (noCluster) ID() string                                              { return "" }
func (noCluster) RulePeriods(*checkpoint.Checkpoint) []cleanup.RulePeriod { return nil }
func (noCluster) Names() []string                                         { return nil }
func (noCluster) Unwritten(string) bool                                   { return false }
func (noCluster) Forget(string)                                           {}
func (noCluster) AwaitSurvey(context.Context)                             {}
func (noCluster) State() string                                           { return "" }
func (noCluster) Load(string)                                             {}
func (noCluster) Offsets() string                                         { return "" }
func (noCluster) LoadOffsets(string)                                      {}
func (noCluster) ForgetEnds()                                             {}

// noDeadLetters knows nothing of dead letters, so it cannot rule out that a row has one.
type noDeadLetters struct{ BaseWatcher }

func (noDeadLetters) Run(context.Context)                                    {}
func (noDeadLetters) Added(string)                                           {}
func (noDeadLetters) Reasons() []string                                      { return nil }
func (noDeadLetters) MayWait(_, _ string) bool                               { return true }
func (noDeadLetters) OnExpired(func(...rowlist.Entry))                       {}
func (noDeadLetters) MissingTopic(context.Context, int) string               { return "" }
func (noDeadLetters) MissingACLs(context.Context, int) (problem.Steps, bool) { return nil, false }
