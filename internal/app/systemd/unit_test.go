package systemd

import (
	"os"
	"strings"
	"testing"
)

// systemd never resets its count of automatic restarts, so a delay that grows would stay long until the next reboot.
func TestTheUnitRestartsEveryCrashAfterTwoSeconds(t *testing.T) {
	unit, err := os.ReadFile("../../../deploy/outbox-relay.service")
	if err != nil {
		t.Fatal(err)
	}
	settings := map[string]string{}
	for line := range strings.Lines(string(unit)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		settings[key] = value
	}

	for key, want := range map[string]string{
		"Restart": "always", "RestartSec": "2", "RestartSteps": "", "RestartMaxDelaySec": "",
	} {
		if settings[key] != want {
			t.Errorf("%s is %q, want %q", key, settings[key], want)
		}
	}
}
