//tier:long

package verify_test

import (
	"fmt"
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

func TestARoundContinuesAfterTheRowsThatStay(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]string{"numbered": "BIGINT AUTO_INCREMENT", "text": "VARCHAR(9)"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{top: "checkpoint: {store: mysql}"})
			s.sql("ALTER TABLE outbox MODIFY id " + key)
			s.relay()
			for id := 1; id <= 8; id++ {
				if id <= 4 {
					s.insertUnlogged(id, "lost")
				} else {
					s.insert(id, "delivered")
				}
			}
			s.relay()

			s.rule += ", after_publish: {action: delete}"
			args := s.command().Args
			cfg, err := config.Load(config.Options{File: args[len(args)-1]})
			s.must(err)
			source, err := inspect.Open(t.Context(), cfg, new(outboxread.Progress))
			s.must(err)
			defer source.Close()

			var got []string
			l := verify.LeftoverRequest{Before: time.Now(), Limit: 3}
			for range 3 {
				report, err := source.Verifier([]*config.Config{cfg}).CompareLeftovers(t.Context(), l)
				s.must(err)
				deleted, err := report.DeleteDelivered(t.Context())
				s.must(err)
				report.Close()

				l.AfterKey, l.EarlierRemaining = report.RoundResult().NextKey, report.Remaining()
				got = append(got,
					fmt.Sprint(deleted, len(report.RoundResult().KeptIDHashes), l.EarlierRemaining.Count, l.AfterKey != nil))
			}
			s.equal("deleted, stayed, listed, more", got, []string{"0 3 3 true", "2 1 4 true", "2 0 4 false"})
		})
	}
}
