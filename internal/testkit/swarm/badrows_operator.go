package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// warnsOfRepeats matches a plan of fix that says that rows will be published again, also in an older release's words.
var warnsOfRepeats = regexp.MustCompile(`will\s+be\s+duplicated|are\s+repeated`)

func (p listedProblem) names(r row) bool { return slices.Contains(p.Rows.FirstIDs, r.id) }

// offers reports whether the command of a step has that flag.
func (p listedProblem) offers(flag string) bool {
	for _, step := range p.Steps {
		if slices.Contains(strings.Fields(step.Command), flag) {
			return true
		}
	}
	return false
}

// endPoisonHalt corrects or gives up the row that a halt names. It corrects the later ones too, as one UPDATE would.
func (r *run) endPoisonHalt(in *instance, halt listedProblem) {
	i := slices.IndexFunc(r.unresolved, halt.names)
	if i < 0 {
		panic(fault{"the relay halts at a row that is sound, or that fix has dealt with", halt.What})
	}

	earlier := func(w row) bool { return w.number < r.unresolved[i].number }
	if r.plan.is("delivery", "exactly-once") && slices.ContainsFunc(r.stalling, earlier) {
		r.endStallBeforeHalt(in, earlier)
		return
	}

	command := "outbox-relay fix " + halt.ID
	counted := !r.plan.is("mode", "poll")
	switch {
	case counted && anyGivenUp(r.unresolved[i+1:]):
		r.correctRows(r.unresolved)
		command += " --give-up --all"
	case r.unresolved[i].ending == givenUp:
		command += " --give-up"
	default:
		r.correctRows(r.unresolved)
	}
	code := r.fix(in, command, halt.Code)
	r.interrupted = r.interrupted || warnsOfRepeats.MatchString(r.printed)

	after := in.status(r.ctx)
	if code != 0 && r.excuseLostLease(after) {
		return
	}

	// A rule can reject a row before Kafka refuses an earlier one. The halt then moves there, and may come back.
	if slices.ContainsFunc(r.unresolved[:i], after.problem(halt.Code).names) {
		return
	}

	// fix may go on to the next halt or to a stall, and leave that one open.
	r.unresolved = slices.Delete(r.unresolved, i, i+1)
	atNext := code == exitOpen && len(r.unresolved)+len(r.stalling) > 0
	if code != 0 && !atNext {
		r.report(fault{fmt.Sprint("fix exits ", code, " although the halted row is corrected or given up"), r.printed})
	}
}

// excuseLostLease reports whether an outage of MySQL has cost the lease while fix ran. The operator then starts again,
// as fix says, but only once.
func (r *run) excuseLostLease(after status) bool {
	lostLease := after.Role != "active" || strings.Contains(r.printed, "run it again")
	if !r.leaseAtStake || !lostLease {
		return false
	}
	r.leaseAtStake = false
	return true
}

// misspelledStall returns the stall of the misspelled rows, once the relay offers to end it.
func (r *run) misspelledStall(st status) (listedProblem, bool) {
	if len(r.stalling) == 0 || st.Halted != "" || st.lists("paused") {
		return listedProblem{}, false
	}
	for _, p := range st.Problems {
		if p.Code == "topic_stalled" && p.Topic == r.kafka.topic(misspelledType) && p.offers("--give-up") {
			return p, true
		}
	}
	return listedProblem{}, false
}

// endStallBeforeHalt follows the advice under exactly-once, where a halt ends only after a commit.
func (r *run) endStallBeforeHalt(in *instance, earlier func(row) bool) {
	st := in.status(r.ctx)
	st.Halted = ""
	if stall, offered := r.misspelledStall(st); offered {
		later := slices.DeleteFunc(slices.Clone(r.stalling), earlier)
		r.endStall(in, stall)
		if r.stalling == nil {
			r.stalling = later
		}
	}
}

// endStall corrects or gives up all misspelled rows.
func (r *run) endStall(in *instance, stall listedProblem) {
	r.correctRows(r.stalling)

	command := "outbox-relay fix " + stall.ID
	switch {
	case anyGivenUp(r.stalling):
		command += " --give-up"
	case r.plan.is("mode", "poll"):
		r.stop(in)
		r.stalling = nil
		return
	}
	code := r.fix(in, command, stall.Code)
	r.interrupted = r.interrupted || warnsOfRepeats.MatchString(r.printed)

	switch after := in.status(r.ctx); {
	case code == 0:
		r.stalling = nil
	case after.lists("poison_row") && after.lists(stall.Code): // a halt has come first
	case !r.excuseLostLease(after):
		panic(fault{fmt.Sprint("fix exits ", code, " although each stalled row is corrected or given up"), r.printed})
	}
}

// endDeadLetters waits until each unresolved row is a dead letter, and then corrects or gives up all of them.
func (r *run) endDeadLetters() {
	var listed listedProblem
	in := r.await("a dead letter for each bad row", func(in *instance, st status) (bool, string) {
		if listed = st.problem("dead_letters"); listed.ID == "" {
			return false, "status lists none"
		}
		letters := r.deadLetters(in)
		for _, w := range r.unresolved {
			if !slices.ContainsFunc(letters, func(l deadLetter) bool { return l.ID == w.id }) {
				return false, w.describe()
			}
		}
		return true, ""
	})
	r.correctRows(r.unresolved)

	// In every other round, the operator tries without --give-up first.
	givesUp := anyGivenUp(r.unresolved)
	if givesUp && r.rounds%2 == 0 {
		if code := r.fix(in, "outbox-relay fix "+listed.ID, "dead_letters that are still bad"); code != exitOpen {
			r.report(fault{fmt.Sprint("fix exits ", code, " although a dead letter is still bad"), r.printed})
		}
	}

	command := "outbox-relay fix " + listed.ID
	if givesUp {
		command += " --give-up"
	}
	if code := r.fix(in, command, listed.Code); code != 0 {
		panic(fault{fmt.Sprint("fix exits ", code, " although each dead letter is corrected or given up"), r.printed})
	}
}

// checkFates compares what the commands say with the ledger, once the cleanup is done.
func (r *run) checkFates() {
	in := r.await("a status without problems", func(_ *instance, st status) (bool, string) {
		return len(st.Problems) == 0, strings.Join(st.codes(), ", ")
	})
	r.readRecords()

	said := statements{traces: map[string]traced{}}
	said.statusCode = r.ask(in, "status", &said.status)
	said.verified.code = r.ask(in, "verify --all", &said.verified)
	if said.hasDeadLetters = r.plan.is("poison", "dead_letter"); said.hasDeadLetters {
		said.letters = r.deadLetters(in)
	}
	for i, w := range r.rows {
		followsBadRow := i > 0 && r.rows[i-1].ending != sound
		if w.ending != sound || followsBadRow {
			var t traced
			t.code = r.ask(in, "trace "+w.id, &t)
			said.traces[w.id] = t
		}
	}

	for _, f := range slices.Concat(r.wrongRecords(), r.disagreements(said)) {
		r.report(f)
	}
}

func (r *run) deadLetters(in *instance) (letters []deadLetter) {
	out, code := r.output(in, "dead-letter list --all")
	if code != 0 {
		panic(fault{"dead-letter list fails", r.printed})
	}
	for line := range bytes.Lines(out) {
		var l deadLetter
		must(json.Unmarshal(line, &l))
		letters = append(letters, l)
	}
	return letters
}

// ask decodes the JSON of a command, and returns its exit code.
func (r *run) ask(in *instance, command string, into any) int {
	out, code := r.output(in, command)
	if err := json.Unmarshal(out, into); err != nil {
		panic(fault{strings.Fields(command)[0] + " prints no JSON", r.printed})
	}
	return code
}

// output runs a command with --json while the application waits. r.printed gets its standard error.
func (r *run) output(in *instance, command string) (out []byte, code int) {
	began := time.Now()
	var stderr strings.Builder
	cmd := in.command(r.ctx, "outbox-relay "+command+" --json")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	must(r.ctx.Err())

	r.printed = stderr.String()
	r.note("$ outbox-relay %s --json (since %s): %v\n%s%s", command, clock(began), err, r.printed, out)
	return out, cmd.ProcessState.ExitCode()
}

// haltsAtBadRow reports whether a line of the log is a halt that the policy asks for.
func (r *run) haltsAtBadRow(line string) bool {
	return r.plan.is("poison", "halt") && slices.ContainsFunc(r.load.rows, func(w row) bool {
		return w.isPoison() && slices.Contains(strings.Fields(line), "id="+w.id)
	})
}
