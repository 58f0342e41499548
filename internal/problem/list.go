package problem

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/stable"
)

// One fault usually makes several parts of the relay report a problem. For example, when Kafka is down, the publisher
// reports the outage, and the audit reports that it cannot run. An operator should see one problem with one remedy, so
// this file merges the reported problems: the outage is listed, and the audit's problem becomes one of its effects.
//
// A problem in the merged list is called an entry.

// List merges the problems that were found in the named relay into a list that has each cause once. A problem that has
// the same cause as a listed problem, or is caused by it, becomes an effect of the listed problem, and its rows are
// counted there.
//
// Every problem in the result has an id and at least one step. Problems that block publishing come first. The result is
// never nil.
func List(relay string, found []Problem) []Problem {
	// A cause has a more urgent code than its effects, so this order puts each cause into the list before its effects. A
	// code in Follows that is less urgent than the problem's own code is never found.
	found = slices.Clone(found)
	slices.SortStableFunc(found, func(a, b Problem) int { return cmp.Compare(urgencyRank(a.Code), urgencyRank(b.Code)) })

	// Thousands of topics can be stalled at once, so a problem finds its entry through a map, and never by a search. In
	// all maps, the integers are indexes into list.
	list := make([]Problem, 0, len(found))
	firstByCode := map[Code]int{}     // the entry that is, or includes, the first problem of each code
	tables := map[string]int{}        // the entry of each failing or renamed table
	otherTopics := map[int][]string{} // for a stalled topic's entry, the other topics that stall for the same reason
	shared := firstEntries{}

	for _, p := range found {
		p.Includes, p.Effects = slices.Clip(p.Includes), slices.Clip(p.Effects) // an append must not reach the caller's

		// Each case sets at to the entry that p joins or starts. A known cause takes precedence over a shared table, lock or
		// remedy. For example, if one failed login makes the work on two tables fail, the list has one entry for the login,
		// instead of an entry for each table.
		at, explained := indexOfCause(p, firstByCode)
		sameLock := shared.indexOf(p.lock())
		sameFix := shared.indexOf(p.broadStep(), p.serverFix())
		sameLogin := shared.indexOf(p.failedUser())

		switch same, listed := tables[p.Subject]; {
		case explained:
			// A code that can cause p was seen earlier. It may belong to a problem that has itself joined the entry, so a chain
			// of causes gives one entry.
			list[at].addEffect(p)
		case sameLogin >= 0:
			at = sameLogin
			list[at].addEffect(p)
		case p.Login != nil:
			// p is the first problem with this user's failed login. The new entry keeps Login, by which later problems find it.
			at, list = len(list), append(list, p.asFailedLogin())
		case listed && p.Code == TableFailing:
			// p.Subject is the table's name. When several kinds of work fail on one table, they usually have a single cause. So
			// unlike addEffect, this case takes p's Effects instead of p's own text, and does not add p's rows.
			at = same
			list[at].Includes = append(list[at].Includes, p.Code)
			list[at].Blocks = list[at].Blocks || p.Blocks
			list[at].Effects = append(list[at].Effects, p.Effects...)
		case sameLock >= 0:
			// The locks are not compared, because a backup locks all tables, and so blocks several kinds of work on each table.
			at = sameLock
			list[at].addEffect(p.asEffectOfLock())
		case sameFix >= 0:
			// One action resolves both p and the entry. For example, one missing ACL stalls every topic and also makes the audit
			// fail. The entry is not p's cause, so AsEffect, which omits the cause, is cleared and p is shown with its full
			// What. A further stalled topic gets no text of its own (Implied), because its name is added to the entry's What
			// after the loop.
			at, p.AsEffect = sameFix, ""
			if p.stallsLike(list[at]) {
				p.AsEffect, otherTopics[at] = Implied, append(otherTopics[at], p.Topic)
			}
			// If the entry now covers another topic, or a problem with a different first command, the entry's own command would
			// resolve only a part of it. Put the step that resolves everything first. Problems without steps share no fix.
			if p.stallsLike(list[at]) || p.Steps[0].Command != list[at].Steps[0].Command {
				list[at].Steps = list[at].Steps.broadFirst()
			}
			list[at].addEffect(p)
		default:
			at, list = len(list), append(list, p)
			if p.Code == TableFailing || p.Code == TableRenamed {
				tables[p.Subject] = at
			}
		}

		if _, seen := firstByCode[p.Code]; !seen {
			firstByCode[p.Code] = at
		}
		shared.add(&list[at], at)
	}

	for at, topics := range otherTopics {
		list[at].What += "; the same applies to " + formatTopics(topics)
		// As in groupSteps, the offer to discard rows shows that a restart is safe. The Broad step stays first.
		if steps := list[at].Steps; len(topics) >= maxUngrouped && steps.Has(GiveUp) {
			list[at].Steps = slices.Insert(slices.Clone(steps), 1, rerouteAll)
		}
	}

	// addEffect has cleared Latent on the entries that have real consequences, so this drops only the others.
	list = slices.DeleteFunc(list, func(p Problem) bool { return p.Latent })
	_, onlyCopy := firstByCode[OnlyCopy]
	for i := range list {
		list[i].tidyTexts()
		list[i].addDefaultStep(onlyCopy)
	}

	assignIDs(relay, list)
	slices.SortStableFunc(list, func(a, b Problem) int { return cmp.Compare(a.urgency(), b.urgency()) })
	return list
}

// addDefaultStep gives p the default step of its code if p has no steps. onlyCopy is true if the relay holds the only
// copy of some rows, which a restart would lose. A default step that restarts the relay is then replaced by the advice
// to resolve the stall first.
func (p *Problem) addDefaultStep(onlyCopy bool) {
	if len(p.Steps) > 0 {
		return
	}

	advice := TraitsOf(p.Code).DefaultStep
	if onlyCopy && advice.Restarts {
		advice = resolveStallFirst
	}
	p.Steps = Steps{advice}
}

// asFailedLogin returns the entry to list for p, which is caused by a failed login. If p blocks publishing or reports
// that MySQL is unavailable, the entry is p itself. Otherwise the relay is still publishing on its open connections, so
// the entry is a warning about the login, with p as its effect.
func (p Problem) asFailedLogin() Problem {
	if !p.Blocks && p.Code != MySQLUnavailable {
		effect := p
		p = Problem{Code: SourceWarning, Reason: "login", What: p.Login.What, Steps: p.Login.Steps, Login: p.Login}
		p.addEffect(effect)
	}

	if p.Login.BacksOff {
		p.Effects = append(p.Effects,
			"the relay waits up to 4 minutes between logins, but retries at once after a reload or when its files change")
	}
	return p
}

func isBroad(step Step) bool { return step.Broad }

// broadFirst returns the steps for an entry that covers several problems, such as several stalled topics. The Broad
// step comes first. The other commands of the kind Fix would each resolve only one of the problems, so they get ByHand,
// which hides them except in JSON. Without a Broad step, s is returned unchanged.
func (s Steps) broadFirst() Steps {
	i := slices.IndexFunc(s, isBroad)
	if i < 0 {
		return s
	}

	return slices.Concat(s[i:i+1], s[:i], s[i+1:]).OneFixCommandShown()
}

// stallsLike reports whether p and other are two topics that are stalled for the same reason.
func (p Problem) stallsLike(other Problem) bool {
	return p.Code == TopicStalled && other.Code == TopicStalled && p.Reason == other.Reason && p.Topic != other.Topic
}

// formatTopics lists the first few topics, and counts the rest.
func formatTopics(topics []string) string {
	const maxShown = 5
	return quote.Plural(len(topics), "topic ", "topics ") + quote.List(topics, maxShown)
}

// errorNumber matches the prefix that the MySQL drivers put before the server's message, such as "ERROR 1045 (28000):
// ".
var errorNumber = regexp.MustCompile(`(?:ERROR|Error|server error) \d{4}(?: \(\w{5}\))?: `)

// tidyTexts removes MySQL's error numbers from the texts of p, and then the effects that repeat an earlier one. The log
// still has the numbers.
func (p *Problem) tidyTexts() {
	effects, seen := p.Effects, map[string]bool{}
	p.What, p.Effects = withoutErrorNumbers(p.What), nil
	for _, effect := range effects {
		if effect = withoutErrorNumbers(effect); !seen[effect] {
			p.Effects, seen[effect] = append(p.Effects, effect), true
		}
	}
}

func withoutErrorNumbers(text string) string {
	if !strings.Contains(text, "rror ") && !strings.Contains(text, "ERROR ") { // far cheaper than the expression
		return text
	}
	return errorNumber.ReplaceAllString(text, "")
}

// urgency returns 0 for a problem that an operator should read first, and 1 for any other. It orders the finished list,
// whereas urgencyRank orders the codes for merging and then remains the order among equals. OnlyCopy is urgent even if
// it does not block publishing, because it warns against the restart that the steps of other problems may suggest.
func (p *Problem) urgency() int {
	if p.Blocks || p.Code == OnlyCopy {
		return 0
	}
	return 1
}

// indexOfCause returns the index of the first entry that is, or includes, a problem whose code is in p.Follows.
// firstByCode has the entry of each code that has been seen so far.
func indexOfCause(p Problem, firstByCode map[Code]int) (at int, found bool) {
	for _, code := range p.Follows {
		if i, ok := firstByCode[code]; ok && (!found || i < at) {
			at, found = i, true
		}
	}
	return at, found
}

// asEffectOfLock prepares p for being listed as an effect of a lock. For a failing table, it sets AsEffect to a text
// that names the table and the consequence, without repeating that there is a lock.
func (p Problem) asEffectOfLock() Problem {
	if p.Code == TableFailing && len(p.Effects) > 0 {
		p.AsEffect = "table " + p.Subject + ": " + p.Effects[0]
	}
	return p
}

// addEffect merges another problem into p as an effect, which loses its own id and steps. A latent effect is dropped.
// Any other effect shows that p has real consequences, so p stops being latent. p.Includes collects the codes of the
// merged problems. The effect's own Effects are not copied.
//
// The effect is shown with its text AsEffect, which omits the cause, or else with What. The special text Implied means
// that p already describes the effect, and is not shown.
func (p *Problem) addEffect(effect Problem) {
	if effect.Latent {
		return
	}

	p.Latent = false
	p.Includes = append(append(p.Includes, effect.Includes...), effect.Code)
	p.Blocks = p.Blocks || effect.Blocks
	p.Rows.Count += effect.Rows.Count
	p.Waited = max(p.Waited, effect.Waited)

	if text := cmp.Or(effect.AsEffect, effect.What); text != Implied {
		p.Effects = append(p.Effects, text)
	}
}

// assignIDs gives an id to each problem that has none. The id is a hash of fields that do not change while the problem
// lasts, so a restarted relay and a standby compute the same id. A counter distinguishes problems in which all those
// fields are equal.
func assignIDs(relay string, list []Problem) {
	seen := map[string]int{}
	for i := range list {
		p := &list[i]
		if p.ID != "" {
			continue
		}

		key := stable.QuoteAll(relay, string(p.Code), p.Reason, p.Topic, p.Subject)
		sum := sha256.Sum256(fmt.Append(nil, key, seen[key]))
		p.ID = fmt.Sprintf("%x", sum[:4])
		seen[key]++
	}
}
