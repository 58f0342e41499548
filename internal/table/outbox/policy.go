package outbox

import (
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/router"
)

// Action is what happens to a published row.
type Action uint8

// The actions.
const (
	None Action = iota
	Mark
	Delete
)

// Unused, as the name of a column or as the failed status, says that there is none.
const Unused = "none"

// Policy is a table's after_publish setting.
type Policy struct {
	Action          Action
	Retention       time.Duration     // of Mark; 0 keeps marked rows for ever
	Delay           time.Duration     // of Delete, from a row's commit
	Archive         catalog.TableName // may contain {schema} and {table}; zero for none
	Columns         Columns           // an empty name means the usual one, if the table has it
	Values          Values            // an empty value means the usual one
	MinimalRowImage bool
	// Swept is set for Delete if Kafka's acknowledgement is not enough, because of the audit or the delay. A row that the
	// follower does not find in the binlog then stays until package sweep has read it back.
	Swept bool

	RetentionRate    int           // most rows that retention deletes per second; 0 for no limit
	ArchiveRetention time.Duration // 0 keeps archived rows for ever

	CreatedAt   string         // poll.created_at
	AvailableAt string         // the column that delays rows in poll mode, for readers that explain why a row waits
	Zone        *time.Location // of DATETIME values; nil for the server's
}

// Columns name the columns that record a row's outcome.
type Columns struct{ Status, PublishedAt, Attempts, LastError string }

// Values are those of the status column.
type Values struct{ Pending, Published, Failed string }

// Deletes reports whether rows leave the table, at once or later.
func (p Policy) Deletes() bool { return p.Action == Delete || p.Retention > 0 }

// Prompt reports whether a published row soon stops being pending, so that one that stays was passed over.
func (p Policy) Prompt() bool { return p.Action != None && !p.Swept }

// ArchiveOf returns the archive of a table or pattern, and whether there is one.
func (p Policy) ArchiveOf(table catalog.TableName) (catalog.TableName, bool) {
	fill := strings.NewReplacer("{schema}", table.Schema, "{table}", table.Name).Replace
	return catalog.TableName{Schema: fill(p.Archive.Schema), Name: fill(p.Archive.Name)}, p.Archive.Name != ""
}

// Rule is what marking needs to know of a configured rule.
type Rule struct {
	Table         catalog.TableName // or a pattern
	When, WhenNot map[string][]string
	Policy        Policy
}

// Covers reports whether the rule's name or pattern matches a table.
func (r *Rule) Covers(table catalog.TableName, foldCase bool) bool {
	return r.Table.Matches([]byte(table.Schema), []byte(table.Name), foldCase)
}

// Excludes reports whether a condition on @table or @database fails for a table that the rule covers.
func (r *Rule) Excludes(table catalog.TableName) bool {
	onNames := func(conditions map[string][]string) map[string][]string {
		out := maps.Clone(conditions)
		maps.DeleteFunc(out, func(key string, _ []string) bool { return !strings.HasPrefix(key, "@") })
		return out
	}
	s := Selector{Table: router.TableName(table).String(), When: onNames(r.When), WhenNot: onNames(r.WhenNot)}
	if len(s.When)+len(s.WhenNot) == 0 {
		return false
	}
	rules, err := SelectingRouter([]Selector{s})
	if err != nil {
		return false
	}
	return IgnoredByName(rules, &event.Table{Schema: table.Schema, Name: table.Name, HasNames: true})
}

// IgnoredByName reports whether the rules ignore all rows of a table because of its name alone. t has no columns, so
// binding fails if a rule needs a column.
func IgnoredByName(rules *router.Router, t *event.Table) bool {
	binding, err := rules.Bind(t)
	if err != nil {
		return false
	}
	outcome, _ := rules.Route(binding, nil, router.Meta{}, 0, &router.Record{})
	return outcome == router.Ignored
}

// Rules are all the rules of a relay, in order.
type Rules []Rule

// Delay returns that of the tables whose rows are deleted. The configuration allows only one.
func (rules Rules) Delay() (delay time.Duration) {
	for _, r := range rules {
		delay = max(delay, r.Policy.Delay)
	}
	return delay
}

// PolicyOf returns the policy of the first rule that can match rows of a table, and whether the table is watched.
func (rules Rules) PolicyOf(table catalog.TableName, foldCase bool) (_ Policy, watched bool) {
	for i := range rules {
		if r := &rules[i]; r.Covers(table, foldCase) {
			watched = true
			if !r.Excludes(table) {
				return r.Policy, true
			}
		}
	}
	return Policy{}, watched
}

// LeavesOut reports whether no rule can match rows of a table, whatever their values.
func (rules Rules) LeavesOut(table catalog.TableName, foldCase bool) bool {
	return !slices.ContainsFunc(rules, func(r Rule) bool { return r.Covers(table, foldCase) && !r.Excludes(table) })
}
