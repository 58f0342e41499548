package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

const (
	// timeScale divides audit.delay and the times in the alerts.
	timeScale = 20
	// recoveryTime is the least that a state may last, because the relay's heartbeats and retries are not scaled.
	recoveryTime = time.Minute
)

type ruleFile struct {
	Groups []struct {
		Name  string
		Rules []alertRule
	}
}

type alertRule struct {
	Alert  string `yaml:",omitempty"`
	Record string `yaml:",omitempty"`
	Expr   string
	For    string            `yaml:",omitempty"`
	Labels map[string]string `yaml:",omitempty"`
}

var (
	promDuration = regexp.MustCompile(`\b\d+[smhd]\b`)
	// In the shipped alerts, every number of three digits or more is a threshold in seconds.
	promSeconds = regexp.MustCompile(`\b\d{3,}\b`)
	promUnits   = map[byte]time.Duration{'s': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour}
)

// scaleAlerts returns a rule file in the time of an episode. A last rule records which scrapes the alerts have seen.
func scaleAlerts(shipped []byte) []byte {
	var file ruleFile
	must(yaml.Unmarshal(shipped, &file))
	for _, group := range file.Groups {
		for i, rule := range group.Rules {
			group.Rules[i] = rule.scaled()
		}
	}
	last := &file.Groups[len(file.Groups)-1]
	last.Rules = append(last.Rules, alertRule{Record: "swarm_evaluated", Expr: "timestamp(outbox_relay_ready)"})
	return get(yaml.Marshal(file))
}

func (r alertRule) scaled() alertRule {
	r.Expr = promSeconds.ReplaceAllStringFunc(r.Expr, func(seconds string) string {
		return fmt.Sprint(scaleDuration(seconds+"s", recoveryTime).Seconds())
	})
	r.Expr = promDuration.ReplaceAllStringFunc(r.Expr, func(window string) string {
		if strings.HasPrefix(r.Expr, "absent_over_time(") { // this window is a delay
			return scaleDuration(window, recoveryTime).String()
		}
		return scaleDuration(window, time.Second).String()
	})
	switch {
	case r.For == "":
	case strings.Contains(r.Expr, "increase("): // the delay must keep its ratio to the window
		r.For = scaleDuration(r.For, time.Second).String()
	default: // how long a server takes to restart depends on the machine, not on the relay
		r.For = scaleDuration(r.For, recoveryTime).String()
		r.Expr = "(" + r.Expr + ") unless on () swarm_outage == 1"
	}
	return r
}

// scaleDuration shortens a duration in Prometheus's notation, but not below floor.
func scaleDuration(text string, floor time.Duration) time.Duration {
	last := len(text) - 1
	shipped := time.Duration(get(strconv.Atoi(text[:last]))) * promUnits[text[last]]
	return min(shipped, max(shipped/timeScale, floor)).Truncate(time.Second)
}
