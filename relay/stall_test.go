package relay

import (
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
)

func TestOtherTopicsDoNotCountAsFlowingWhileNothingMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stalls{opts: &Options{Heartbeat: time.Second}, progress: newProgress(checkpoint.NewTracker(readThrough(1)))}
		expect := func(when string, flowing bool) {
			if why := s.whyBlocked(&status.Status{Source: status.Source{Connected: true}}, true,
				false); (why.What == "") != flowing {
				t.Errorf("%s: blocked by %q", when, why.What)
			}
		}
		expect("at the start", true)
		for name, event := range map[string]func(){
			"an acknowledgement":    func() { s.progress.acked(nil) },
			"the end of the binlog": func() { s.progress.reachedEnd(&binlog.Transaction{}) },
		} {
			time.Sleep(time.Minute)
			expect("after a quiet minute", false)
			event()
			expect("after "+name, true)
		}
	})
}
