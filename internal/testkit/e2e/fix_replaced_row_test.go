//tier:long

package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

func TestAReplacedRowIsNotAlsoAPossibleLoss(t *testing.T) {
	t.Parallel()
	const replace = "REPLACE INTO plain_1 (id, k, v) VALUES (%d, 'k', '%[1]d')"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", UNIQUE (k)", idHeader)
	s.run()
	s.exec(fmt.Sprintf(replace, 1))
	s.expectVerified(1)
	s.exec(fmt.Sprintf(replace, 2))
	named := s.expectUpdated("2")

	s.exec("SET sql_log_bin = 0; INSERT INTO plain_1 (id, k, v) VALUES (3, 'lost', '3'); SET sql_log_bin = 1")
	losses := s.audited().PossibleLosses
	if len(losses) != 1 || !strings.Contains(losses[0].Message, "id 3 not in Kafka") {
		t.Errorf("want a possible loss of row 3 alone, got %+v", losses)
	}
	s.follow(named.Publish + " --yes")
	expectPlainValues(t, topic, "1", "2")
}
