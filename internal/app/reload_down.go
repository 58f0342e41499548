package app

import (
	"errors"
	"regexp"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/problem"
)

// derivedKeys differ between sources with the same rules, because their defaults contain the relay's name.
var derivedKeys = regexp.MustCompile(`\.(debezium\.topic_prefix|cloudevents\.source)$`)

// sourcesCheckedElsewhere returns the runners whose server is down, but whose new rules are checked on another source.
// If those rules turn out not to fit the server when it is back, that source halts, as it would after a restart.
func sourcesCheckedElsewhere(changed map[*Runner]*config.Config) map[*Runner]bool {
	var down []*Runner
	var checked []*config.Config
	for runner, cfg := range changed {
		if runner.reach().Unreachable() {
			down = append(down, runner)
		} else {
			checked = append(checked, cfg)
		}
	}

	found := map[*Runner]bool{}
	for _, runner := range down {
		found[runner] = slices.ContainsFunc(checked, func(cfg *config.Config) bool { return sameRules(cfg, changed[runner]) })
	}
	return found
}

func sameRules(a, b *config.Config) bool {
	return !slices.ContainsFunc(config.Changes(a, b), func(key string) bool {
		return ruleKeys.MatchString(key) && !derivedKeys.MatchString(key)
	})
}

// canReloadWhileDown returns an error if the relay holds rows that only its server could send again.
func (r *Runner) canReloadWhileDown() error {
	st := r.relayStatus()
	if st.Sink.InFlightRecords > 0 || st.Sink.InFlightTransactions > 0 || st.Stall != nil {
		return problem.Wrap(errors.New("its server is down, and some of its rows are not published yet"),
			problem.Do("reload when MySQL responds"))
	}
	r.log.Warn("the server is down; relying on another source's check of the same rules")
	return nil
}
