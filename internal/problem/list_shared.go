package problem

import "slices"

// List merges the problems that have a lock, a login or a fix in common. This file turns each of those into a map key.

// commonality is something that several problems can have in common. The zero value means that a problem has none.
type commonality struct{ kind, value string }

// firstEntries has, for each commonality, the index of the first entry that has it.
type firstEntries map[commonality]int

// add notes the commonalities of the entry with the index at.
func (f firstEntries) add(entry *Problem, at int) {
	for _, c := range []commonality{entry.lock(), entry.failedUser(), entry.broadStep(), entry.serverFix()} {
		if _, seen := f[c]; !seen && c != (commonality{}) {
			f[c] = at
		}
	}
}

// indexOf returns the index of the first entry that has one of the commonalities, or -1.
func (f firstEntries) indexOf(wanted ...commonality) int {
	first := -1
	for _, c := range wanted {
		if at, found := f[c]; found && (first < 0 || at < first) {
			first = at
		}
	}
	return first
}

// lock is common to all problems that wait for a lock in MySQL.
func (p Problem) lock() commonality {
	if !p.Locked {
		return commonality{}
	}
	return commonality{kind: "lock"}
}

// failedUser is common to the problems that are caused by a failed login of the same user.
func (p Problem) failedUser() commonality {
	if p.Login == nil {
		return commonality{}
	}
	return commonality{"login", p.Login.User}
}

// broadStep is common to all problems with a Broad step. Such a step resolves every problem that has it, as granting
// all missing ACLs does. Two Broad steps are assumed to be the same action, and are not compared.
//
// A problem that already has an id, such as a stored problem, is resolved by that id. It must stay visible, so it has
// no fix in common with another problem.
func (p Problem) broadStep() commonality {
	if p.ID != "" || !slices.ContainsFunc(p.Steps, isBroad) {
		return commonality{}
	}
	return commonality{kind: "broad step"}
}

// serverFix is common to the problems without an id whose first step is the same command for a server, such as a GRANT
// statement. Equal outbox-relay commands do not count.
func (p Problem) serverFix() commonality {
	if p.ID != "" || len(p.Steps) == 0 {
		return commonality{}
	}

	step := p.Steps[0]
	if _, isRelayCommand := commandName(step.Command); step.Kind != Fix || step.Command == "" || isRelayCommand {
		return commonality{}
	}
	return commonality{"command", step.Command}
}
