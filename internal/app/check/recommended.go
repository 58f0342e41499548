package check

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/app/setup"
	"outbox-relay/router"
)

// Recommendation is a part of the recommended setup that a configuration lacks. It is no warning.
type Recommendation struct {
	Key string `json:"key"`
	// Under has the sections of the file that each need Lines. The top level is "".
	Under []string `json:"under"`
	Lines []string `json:"lines"`
	Why   string   `json:"why"`
	// Commands follow the change if the relay has run before. It must be stopped for them.
	Commands []string `json:"commands,omitempty"`

	cleanups []cleanupOf
}

// cleanupOf is a table or pattern of one source, for which a cleanup is recommended in a section of the file.
type cleanupOf struct {
	under  string
	source *config.Config
	table  router.TableName
}

// Recommend returns what a whole file lacks. advice returns the options for the commands of one source.
func Recommend(cfg *config.Config, advice func(one *config.Config) setup.RunOptions) (all []Recommendation) {
	written := production.ReadWritten(cfg)
	for i, one := range cfg.Each() {
		for _, s := range production.Lacking(one) {
			section := one.Fault(s.Section, "", "").Path // an entry of sources may have its own rules
			own := fmt.Sprintf("sources[%d]%s", i, strings.TrimPrefix(s.Section, "source"))
			if strings.HasPrefix(s.Key, "source.") && len(cfg.Sources) > 0 && written.Has(own) {
				section = own
			}
			under, lines := written.Place(section, s.Lines)

			at := slices.IndexFunc(all, func(r Recommendation) bool { return r.Key == s.Key && slices.Equal(r.Lines, lines) })
			if at < 0 {
				at = len(all)
				all = append(all, Recommendation{Key: s.Key, Lines: lines, Why: s.Why})
			}

			r := &all[at]
			if !slices.Contains(r.Under, under) {
				r.Under = append(r.Under, under)
			}
			if s.Key == production.Cleanup {
				table := router.TableName{Schema: s.Table.Schema, Name: s.Table.Table}
				r.cleanups = append(r.cleanups, cleanupOf{under, one, table})
			}
			if s.Key == production.Store {
				const move = "outbox-relay checkpoint move --from checkpoint.store=file"
				r.Commands = append(r.Commands, advice(one).CompleteAdvice(move))
			}
		}
	}
	return all
}
