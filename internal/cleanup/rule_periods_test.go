package cleanup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/router"
)

func TestWhichTopicsAreRetired(t *testing.T) {
	written := []string{"new.order", "old.dead", "old.order", "unnamed"}
	for name, c := range map[string]struct {
		topics  string // of the present rule, and of those that ended in second 90, 80 and so on
		since   int64
		retired string
		more    bool
	}{
		"no change":                     {"a a", 0, "", false},
		"its rows wait":                 {"b a", 90, "", true},
		"its rows are gone":             {"b a", 91, "a", false},
		"only the older of two":         {"c b a", 85, "a", true},
		"a later rule had it too":       {"c a b a", 85, "b", true},
		"a template":                    {"new.{t} old.{t}", 91, "old.order", false},
		"a template still names it":     {"{t} old.order", 91, "", false},
		"rules that do not compile":     {"b {t a", 91, "", false},
		"one topic of a template stays": {"old.order old.{t}", 91, "", false},
	} {
		var eras []RulePeriod
		for i, topic := range strings.Fields(c.topics) {
			rules := []router.Rule{{Table: "app.o", Topic: topic}}
			eras = append(eras, RulePeriod{router.Options{Rules: rules}, time.Unix(int64(100-10*i), 0)})
		}
		eras[0].Until, eras[0].Routes.Reserved = time.Time{}, map[string]string{"old.dead": "dead letters"}

		retired, more := NewRetiredTopicFinder(eras).Retired(time.Unix(c.since, 0), written)
		if !slices.Equal(retired, strings.Fields(c.retired)) || more != c.more {
			t.Errorf("%s: retired are %q, and more is %t", name, retired, more)
		}
	}
}
