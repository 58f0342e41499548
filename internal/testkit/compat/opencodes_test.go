package compat

import (
	"slices"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/kittest"
)

// A build that could not read the stored codes would report no problems until it had found the stall again.
func TestAnOpenProblemIsRememberedInAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirectionAndStore(t, eleventh, func(t *testing.T, from, to *build, store string) {
		s := newSite(t)
		run(t, s.dir, from.binary, "run", "--until-caught-up", store)
		missingTopic := "--set=tables.0.topic=" + s.topic + ".missing"
		stalled := func(status status.Status) bool {
			return slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Covers(problem.TopicStalled) })
		}

		address, stop := s.start(from, store, missingTopic)
		s.insert(`('a', 'Placed', '1')`)
		s.awaitStatus(address, "the stall", stalled)
		stop()
		kittest.Equal(t, slices.Contains(s.loadCheckpoint(store).OpenCodes, problem.TopicStalled), true)

		address, stop = s.start(to, store, missingTopic)
		defer stop()
		s.awaitStatus(address, "the stall after the restart", func(status status.Status) bool {
			if status.Ready && !stalled(status) && !slices.Contains(status.Checking, problem.TopicStalled) {
				t.Errorf("the relay has forgotten the stall, and is checking only %v", status.Checking)
			}
			return stalled(status)
		})
	})
}
