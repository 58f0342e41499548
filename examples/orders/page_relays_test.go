package main

import (
	"os/exec"
	"strings"
	"testing"
)

func TestStatusPagesSurviveARestartOfTheirRelay(t *testing.T) {
	// The first step of each scenario stops the relay, and the second starts it.
	for relay, scenario := range map[string]string{"relay": "success", "poller": "dead-worker"} {
		t.Run(relay, func(t *testing.T) {
			p := openPage(t)
			p.openStatusPage(relay)
			must(t, p.run.Do(t.Context(), steps(t, scenario)[0]))
			p.WaitFor("#offline:not([hidden])")
			must(t, p.run.Do(t.Context(), steps(t, scenario)[1]))
			p.WaitFor("#offline[hidden]")
		})
	}
}

func (p shopPage) openStatusPage(relay string) {
	p.Open(p.url + "/relays/" + relay)
	p.WaitFor("a[href='readyz']")
}

// haltRelay performs the first two steps of the poison row's scenario. It returns the fix commands on the status page.
func (p shopPage) haltRelay(t *testing.T) (fix, giveUp string) {
	t.Helper()
	p.Shows("#scenario [value='poison-row']", "A poison row halts the relay")
	p.press("#step", "poison-row")
	p.WaitText("#alerts", "Halted on relay")
	p.WaitFor("#node-relay.faulty")
	p.Shows("#trace td:nth-child(3)", "ParcelScanned|ParcelScanned") // although the payload has 3 MB
	p.press("#step", "poison-row")
	p.Shows("#status", "Paused after step 2")
	p.Screenshot("poison-row")

	p.openStatusPage("relay")
	p.WaitText(".poison_row pre", "outbox-relay fix .* --give-up")
	var commands []string
	for command := range strings.SplitSeq(p.Text(".poison_row pre"), "|") {
		if strings.HasPrefix(command, "outbox-relay fix ") {
			commands = append(commands, command)
		}
	}
	p.load()
	return commands[0], commands[1]
}

// inTerminal runs a command with the PATH that `make orders` prints.
func (p shopPage) inTerminal(t *testing.T, command string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", command+" --yes")
	cmd.Env = []string{"PATH=" + p.run.Dir}
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, output)
	}
}

func TestPageRepairsAPoisonRow(t *testing.T) {
	t.Run("with the step", func(t *testing.T) {
		p := openPage(t)
		fix, _ := p.haltRelay(t)
		p.press("#run", "poison-row")
		p.Shows("#status", "Passed")
		if transcript := p.Text("#transcript"); !strings.Contains(transcript, "$ "+fix+" --yes\n") {
			t.Errorf("the status page printed %s, but the step ran:\n%s", fix, transcript)
		}
		p.WaitText("#alerts", "^$")
		p.Screenshot("poison-row-repaired")
	})

	t.Run("in a terminal", func(t *testing.T) {
		p := openPage(t)
		fix, _ := p.haltRelay(t)
		p.press("#step", "poison-row")
		p.WaitText("#transcript", "UPDATE shop_inventory.outbox_events")
		p.inTerminal(t, fix)
		p.press("#run", "poison-row")
		p.Shows("#status", "Passed")
	})

	t.Run("by discarding the row", func(t *testing.T) {
		p := openPage(t)
		_, giveUp := p.haltRelay(t)
		p.inTerminal(t, giveUp)
		p.press("#run", "poison-row")
		p.WaitText("#status", "^Failed: .*halted: got false, want true")
		p.press("#run", "success")
		p.Shows("#status", "Passed")
	})

	t.Run("with Stop", func(t *testing.T) {
		p := openPage(t)
		p.haltRelay(t)
		p.click("#stop")
		p.WaitText("#status", "^Stopped")
		p.WaitText("#orders td:nth-child(2)", "^CONFIRMED$")
		p.WaitText("#alerts", "^$")
	})
}
