package relay

import "testing"

// A slow status leaves the watchdog with an old result, which says nothing about a later wait of the pump.
func TestOnlyAStatusFromDuringItsWaitBlamesThePublisher(t *testing.T) {
	t.Parallel()
	for waitsAgain, want := range map[bool]string{false: "the publisher", true: ""} {
		w, a := new(watchdog), new(activities)
		w.session.Store(a)
		a.pump.enter(phaseInSink)
		w.idlePump.Store(a.pump.state.Load())
		if waitsAgain {
			a.pump.enter(phaseInSink)
		}

		const watchesSink = true
		w.stuckPart(watchesSink)
		if got := w.stuckPart(watchesSink); got != want {
			t.Errorf("if the pump waits again (%t), the stuck part is %q", waitsAgain, got)
		}
	}
}
