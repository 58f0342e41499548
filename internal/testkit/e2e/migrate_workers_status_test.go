package e2e_test

import (
	"maps"
	"strings"
	"testing"
)

// keepingUp returns a worker that has sent all rows when init runs, and that goes on until the switch.
func keepingUp(w worker) worker {
	w.history, w.later = manySent, "ssspssscp"
	return w
}

// The worker also leaves a row in a status that init has never seen.
func TestAWorkerThatKeepsUpIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := keepingUp(otherWorkers["numeric codes"])
	w.claim = "status = 1"
	s := newWorkerSite(t, w)
	s.draft()
	s.play(w.later)

	s.cli([]int{0}, "run", "--until-caught-up")
	s.expectEachEventOnce()
}

func TestFailedRowsWithACodeDoNotSpoilTheTopic(t *testing.T) {
	t.Parallel()
	w := otherWorkers["numeric codes"]
	w.send, w.fail, w.history = "status = 1", "status = 2", manySent+"xx"+manySent
	s := newWorkerSite(t, w)
	cleanup := s.draft()

	if topic := s.rule()["topic"]; topic != s.topics[0] {
		t.Errorf("the topic is %v, want %s", topic, s.topics[0])
	}
	if values, _ := cleanup["values"].(map[string]any); values["published"] != "1" {
		t.Errorf("the records prove the status 1, but the rule has %v", values)
	}
}

func TestCheckDoesNotCallAWorkersPendingRowsUnknown(t *testing.T) {
	t.Parallel()
	w := otherWorkers["a time in a header"]
	w.history, w.polls = manySent+"ppp", false
	s := newWorkerSite(t, w)
	delayed := s.draft()
	prompt := maps.Clone(delayed)
	delete(prompt, "retention")

	for _, cleanup := range []map[string]any{delayed, prompt, {"action": "delete", "retention": "24h"}} {
		s.rule()["after_publish"] = cleanup
		if out := s.cli([]int{0}, "check"); strings.Contains(out, `with "READY"`) {
			t.Errorf("with %v:\n%s", cleanup, out)
		}
	}
}

//tier:slow
func TestWorkersThatKeepUpAreTakenOver(t *testing.T) {
	t.Parallel()
	workers := maps.Clone(otherWorkers)
	workers["the manual's"] = manualsWorker("", true)
	for name, w := range workers {
		run := func(mode string, w worker) {
			t.Run(name+"/"+mode, func(t *testing.T) {
				t.Parallel()
				takeOver(t, keepingUp(w))
			})
		}

		if w.polls {
			run("poll", w)
		}
		w.polls = false
		run("binlog", w)
	}
}

// verify would call all of the worker's rows missing, because its records have no id.
func TestCheckAdvisesNoVerifyOfAWorkersRows(t *testing.T) {
	t.Parallel()
	s := newWorkerSite(t, manualsWorker(manySent+"ppp", false))
	cleanup := s.draft()
	s.cli([]int{0}, "run", "--until-caught-up")

	s.rule()["after_publish"] = cleanup
	if out := s.cli([]int{0}, "check"); !strings.Contains(out, "old rows of") || strings.Contains(out, "verify --strict") {
		t.Error(out)
	}
}
