package problem

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"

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

	// An entry begins as a shallow copy of the caller's problem, so its slices are clipped or copied before every change.
	// In all three maps, the integers are indexes into list.
	list := []Problem{}
	firstByCode := map[Code]int{}     // the entry that is, or includes, the first problem of each code
	tables := map[string]int{}        // the entry of each failing or renamed table
	otherTopics := map[int][]string{} // for a stalled topic's entry, the other topics that stall for the same reason

	for _, p := range found {
		// Each case sets at to the entry that p joins or starts. A known cause takes precedence over a shared table, lock or
		// remedy. For example, if one failed login makes the work on two tables fail, the list has one entry for the login,
		// instead of an entry for each table.
		at, explained := indexOfCause(p, firstByCode)
		sameLock := slices.IndexFunc(list, func(other Problem) bool { return p.Locked && other.Locked })
		sameFix := slices.IndexFunc(list, p.hasSameFix)
		sameLogin := slices.IndexFunc(list, p.hasSameLogin)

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
			list[at].Includes = append(slices.Clip(list[at].Includes), p.Code)
			list[at].Blocks = list[at].Blocks || p.Blocks
			list[at].Effects = slices.Concat(list[at].Effects, p.Effects)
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
			// resolve only a part of it. Put the step that resolves everything first. hasSameFix has checked that both problems
			// have steps.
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
	}

	for at, topics := range otherTopics {
		list[at].What += "; the same applies to " + formatTopics(topics)
	}

	// addEffect has cleared Latent on the entries that have real consequences, so this drops only the others.
	list = slices.DeleteFunc(list, func(p Problem) bool { return p.Latent })
	_, onlyCopy := firstByCode[OnlyCopy]
	for i := range list {
		list[i].dropErrorNumbers()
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

// hasSameLogin reports whether both problems are caused by a failed login of the same user.
func (p Problem) hasSameLogin(other Problem) bool {
	return p.Login != nil && other.Login != nil && p.Login.User == other.Login.User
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
		p.Effects = append(slices.Clip(p.Effects),
			"the relay waits up to 4 minutes between logins, but retries at once after a reload or when its files change")
	}
	return p
}

// hasSameFix reports whether one action resolves both problems. That is the case if both have a Broad step, or if the
// first step of both is the same command for a server, such as a GRANT statement. Equal outbox-relay commands do not
// count.
//
// A Broad step resolves every problem that has it, as granting all missing ACLs does. Two Broad steps are assumed to be
// the same action, and are not compared.
func (p Problem) hasSameFix(other Problem) bool {
	// A problem that already has an id, such as a stored problem, is resolved by that id, so it must stay visible.
	if len(p.Steps) == 0 || len(other.Steps) == 0 || p.ID != "" || other.ID != "" {
		return false
	}
	if slices.ContainsFunc(p.Steps, isBroad) && slices.ContainsFunc(other.Steps, isBroad) {
		return true
	}

	step := p.Steps[0]
	_, isRelayCommand := commandName(step.Command)
	return step.Kind == Fix && step.Command != "" && !isRelayCommand && step.Command == other.Steps[0].Command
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

// dropErrorNumbers removes MySQL's error numbers from the texts of p. The log still has the numbers.
func (p *Problem) dropErrorNumbers() {
	p.What, p.Effects = errorNumber.ReplaceAllString(p.What, ""), slices.Clone(p.Effects)
	for i, effect := range p.Effects {
		p.Effects[i] = errorNumber.ReplaceAllString(effect, "")
	}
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
	p.Includes = slices.Concat(p.Includes, effect.Includes, []Code{effect.Code})
	p.Blocks = p.Blocks || effect.Blocks
	p.Rows.Count += effect.Rows.Count
	p.Waited = max(p.Waited, effect.Waited)

	if text := cmp.Or(effect.AsEffect, effect.What); text != Implied && !slices.Contains(p.Effects, text) {
		p.Effects = append(slices.Clip(p.Effects), text)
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
