package problem

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// List returns the list of the relay with that name: each cause once, those that block first, each with an id and a
// step. A problem that another explains becomes an effect of that one, and so do its rows. The result is never nil.
func List(relay string, found []Problem) []Problem {
	found = slices.Clone(found)
	slices.SortStableFunc(found, func(a, b Problem) int { return cmp.Compare(urgencyRank(a.Code), urgencyRank(b.Code)) })
	list := []Problem{}
	firstByCode := map[Code]int{} // where the first problem of a code went in list
	tables := map[string]int{}    // likewise for a failing table, on which several kinds of work usually fail for one cause

	otherTopics := map[int][]string{} // by index in list, the further topics that are stalled for the same reason
	for _, p := range found {
		at, explained := indexOfCause(p, firstByCode)
		sameLock := slices.IndexFunc(list, func(other Problem) bool { return p.Locked && other.Locked })
		sameFix := slices.IndexFunc(list, p.hasSameFix)
		sameLogin := slices.IndexFunc(list, p.hasSameLogin)
		switch same, listed := tables[p.Subject]; {
		case explained:
			list[at].addEffect(p)
		case sameLogin >= 0:
			at = sameLogin
			list[at].addEffect(p)
		case p.Login != nil:
			at, list = len(list), append(list, p.asFailedLogin())
		case listed && p.Code == TableFailing:
			at = same
			list[at].Includes = append(slices.Clip(list[at].Includes), p.Code)
			list[at].Blocks = list[at].Blocks || p.Blocks
			list[at].Effects = slices.Concat(list[at].Effects, p.Effects)
		case sameLock >= 0: // a backup locks all tables, and stops several kinds of work on each
			at = sameLock
			list[at].addEffect(p.asEffectOfLock())
		case sameFix >= 0: // one missing ACL stalls each topic, and fails the audit
			at, p.AsEffect = sameFix, ""
			if p.stallsLike(list[at]) {
				p.AsEffect, otherTopics[at] = Implied, append(otherTopics[at], p.Topic)
			}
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

// addDefaultStep gives p the advice of its code if it has no step. onlyCopy says that a restart would lose rows.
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

func (p Problem) hasSameLogin(other Problem) bool {
	return p.Login != nil && other.Login != nil && p.Login.User == other.Login.User
}

// asFailedLogin returns the problem to list for the login that has caused p. While publishing continues on the open
// connections, that is a warning about the login, and p is one of its effects.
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

// hasSameFix reports whether one command on a server ends both problems.
func (p Problem) hasSameFix(other Problem) bool {
	if len(p.Steps) == 0 || len(other.Steps) == 0 || p.ID != "" || other.ID != "" { // a stored one is closed by its id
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

// broadFirst returns the steps for a problem that covers several subjects. The Broad step comes first, and the other
// commands of the kind Fix are not shown, because they would resolve the problem for only one subject.
func (s Steps) broadFirst() Steps {
	i := slices.IndexFunc(s, isBroad)
	if i < 0 {
		return s
	}

	reordered := Steps{s[i]}
	for _, step := range slices.Concat(s[:i], s[i+1:]) {
		step.ByHand = step.ByHand || step.Kind == Fix && step.Command != ""
		reordered = append(reordered, step)
	}
	return reordered
}

// stallsLike reports whether p and other are two topics that are stalled for the same reason.
func (p Problem) stallsLike(other Problem) bool {
	return p.Code == TopicStalled && other.Code == TopicStalled && p.Reason == other.Reason && p.Topic != other.Topic
}

// formatTopics lists the first few topics, and counts the rest.
func formatTopics(topics []string) string {
	const maxShown = 5

	names := strings.Join(topics[:min(len(topics), maxShown)], ", ")
	if more := len(topics) - maxShown; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return quote.Plural(len(topics), "topic ", "topics ") + names
}

// errorNumber is what the MySQL drivers put before the server's own sentence. The log keeps it.
var errorNumber = regexp.MustCompile(`(?:ERROR|Error|server error) \d{4}(?: \(\w{5}\))?: `)

func (p *Problem) dropErrorNumbers() {
	p.What, p.Effects = errorNumber.ReplaceAllString(p.What, ""), slices.Clone(p.Effects)
	for i, effect := range p.Effects {
		p.Effects[i] = errorNumber.ReplaceAllString(effect, "")
	}
}

// urgency is lowest for the problem to read first. Nothing may be restarted before an only copy is safe.
func (p *Problem) urgency() int {
	if p.Blocks || p.Code == OnlyCopy {
		return 0
	}
	return 1
}

// indexOfCause returns the index of the most urgent problem that explains p. A cause is more urgent than its effects.
func indexOfCause(p Problem, firstByCode map[Code]int) (at int, found bool) {
	for _, code := range p.Follows {
		if i, ok := firstByCode[code]; ok && (!found || i < at) {
			at, found = i, true
		}
	}
	return at, found
}

// asEffectOfLock returns a table's problem with a text that names the table, but does not repeat the cause.
func (p Problem) asEffectOfLock() Problem {
	if p.Code == TableFailing && len(p.Effects) > 0 {
		p.AsEffect = "table " + p.Subject + ": " + p.Effects[0]
	}
	return p
}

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

// assignIDs gives an id to each problem that has none of its own.
func assignIDs(relay string, list []Problem) {
	seen := map[string]int{}
	for i := range list {
		p := &list[i]
		if p.ID != "" {
			continue
		}
		key := fmt.Sprintf("%q %q %q %q %q", relay, p.Code, p.Reason, p.Topic, p.Subject)
		sum := sha256.Sum256(fmt.Append(nil, key, seen[key]))
		p.ID = fmt.Sprintf("%x", sum[:4])
		seen[key]++
	}
}
