package compat

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/kittest"
)

func TestStoredOffsetsCauseNoLossInAnUpgradeOrARollback(t *testing.T) {
	t.Parallel()
	since(t, seventh)

	eachDirectionAndStore(t, seventh, func(t *testing.T, from, to *build, store string) {
		s := newSite(t)
		catchUp := []string{"run", "--until-caught-up", store}
		run(t, s.dir, from.binary, catchUp...)

		builds := []*build{from, to}
		if from.atLeast(latest) {
			builds = append(builds, from)
		}
		for _, b := range builds {
			s.insert(`('a', 'Placed', '1')`)
			run(t, s.dir, b.binary, catchUp...)
			c := s.loadCheckpoint(store)
			kittest.Equal(t, len(c.Losses), 0)
			kittest.Equal(t, strings.Contains(c.TopicOffsets, "="), b != seventh)
		}
	})
}
