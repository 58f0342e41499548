package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	pollPause = 100 * time.Millisecond
	// patience is how many polls may show nothing new before the relay counts as stuck. A poll needs a response from
	// the relay and a write of the application, so on a slow machine they take longer too.
	patience = 450
	// haltPolls is how long a halt or a stall must last before the operator acts, and needlessPolls the same if nothing
	// explains it.
	haltPolls     = 5
	needlessPolls = 150
	// searchPolls is how long the relay may take to report deleted rows that it has to find in the binlog.
	searchPolls = 150
	// maxTries bounds the halts that are followed, and the exits, within one wait.
	maxTries = 8
)

// settle ends all outages and waits until the relay delivers again: until Kafka has a new row of every key, and the
// checkpoint was saved after that.
func (r *run) settle() {
	for _, end := range r.atSettle {
		end()
	}
	r.atSettle = nil
	if len(r.unresolved) > 0 && r.plan.is("poison", "dead_letter") {
		r.endDeadLetters()
	}
	if len(r.stalling) > 0 {
		r.await("the stall of a misspelled topic", func(*instance, status) (bool, string) { return len(r.stalling) == 0, "" })
	}

	since, halts, exits := time.Now(), len(r.halts), r.starts()
	var delivered, read time.Time
	var missing int
	writer := r.await("delivery", func(in *instance, st status) (bool, string) {
		if len(r.halts) != halts || r.starts() != exits || st.Snapshot != nil { // earlier rows may not count
			since, halts, exits, delivered = time.Now(), len(r.halts), r.starts(), time.Time{}
		}
		if delivered.IsZero() && st.LastAckedAt.After(since.Add(2*loadPause)) && st.LastAckedAt.After(read) {
			var records []record
			var err error
			r.underLoad(func() { records, err = r.kafka.read(true) })
			r.see(records)
			read = time.Now().Add(2 * pollPause)
			if missing = r.silentLanes(records, in.tables, since); missing == 0 && err == nil {
				delivered, r.verified = time.Now(), st.audited()
			}
		}
		return !delivered.IsZero() && st.Checkpoint.SavedAt.After(delivered), fmt.Sprint(missing)
	})
	for _, h := range r.harms {
		if h.round == r.rounds {
			h.recovered, h.witnessed = time.Now(), r.writer == writer.Pid()
		}
	}
	for i := range r.halts {
		r.halts[i].until = cmp.Or(r.halts[i].until, time.Now())
	}
	r.settled, r.writer = since, writer.Pid()
	r.unresolved, r.leaseAtStake = nil, false
	r.rounds++
	r.note("settled; audited through %s", clock(r.verified))
	if r.db.replica != nil && r.db.replica.down {
		r.db.rebuildReplica()
		r.settle() // the replica's binlog begins here
	}
}

// awaitAudit waits until the audit, if there is one, has passed the rows before the last settle.
func (r *run) awaitAudit() {
	if r.audited {
		r.await("the audit", func(_ *instance, st status) (bool, string) {
			return st.Audit.Through.After(r.settled), st.Audit.Through.String()
		})
	}
}

func (r *run) starts() (n int) {
	for _, in := range r.instances {
		n += in.starts
	}
	return n
}

// silentLanes counts the keys of these tables that have no record of a row that was written after since.
func (r *run) silentLanes(records []record, watched []string, since time.Time) int {
	fresh := map[lane]bool{}
	for _, c := range records {
		if c.number > 0 && c.number <= len(r.load.rows) && r.load.rows[c.number-1].began.After(since) &&
			slices.Contains(watched, c.table) {
			fresh[c.lane] = true
		}
	}
	written := slices.DeleteFunc(slices.Clone(watched), func(t string) bool { return !slices.Contains(r.load.tables, t) })
	return keys*len(written) - len(fresh)
}

// await acts as supervisor and operator until all instances are ready and done holds for the active one, which it
// returns. done also describes its progress. The application writes meanwhile, except at the first start.
func (r *run) await(what string, done func(*instance, status) (ok bool, progress string)) *instance {
	known := map[string]bool{}
	var exits, followed, halted, stalled int
	for idle := 0; ; idle++ {
		must(r.ctx.Err())
		var active *instance
		var leading, worst status
		ready := true
		for _, in := range r.instances {
			exits += r.supervise(in, exits)
			st := in.status(r.ctx)
			r.noteLosses(st.Losses)
			r.noteAudit(in, st)
			if ready = ready && st.Ready; !st.Ready && worst.Halted == "" {
				worst = st
			}
			if st.Role == "active" || st.Halted != "" {
				active, leading = in, st
			}
		}
		state := worst.Cause + " " + worst.Halt.Reason
		if halted++; leading.Halted == "" {
			halted = 0
		}
		stall, listed := r.misspelledStall(leading)
		if stalled++; !listed {
			stalled = 0
		}

		switch {
		case stalled >= haltPolls:
			r.endStall(active, stall)
			stalled, idle = 0, 0
		case halted >= haltPolls && r.plan.is("poison", "halt") && leading.lists("poison_row"):
			if leading.lists("paused") {
				r.shell(active, "outbox-relay resume")
				halted = 0
				break
			}
			r.endPoisonHalt(active, leading.problem("poison_row"))
			halted, idle = 0, 0
		case halted >= needlessPolls, halted >= haltPolls && (r.harmed(time.Now()) || !leading.Halt.Retrying):
			if !r.follow(active, leading) {
				break
			}
			if halted, idle, followed = 0, 0, followed+1; followed > maxTries {
				panic(fault{"following the advice does not end the halt " + leading.Halt.Reason, leading.Halted})
			}
		case leading.Cause == "paused":
			r.shell(active, "outbox-relay resume")
		case ready && active != nil:
			ok, progress := done(active, leading)
			if state += progress; ok {
				return active
			}
		}
		if !known[state] {
			known[state], idle = true, 0
			r.note("waiting for %s: %s: %s", what, state, worst.Reason)
		}
		if idle > patience {
			r.giveUp(what, worst)
		}
		r.sleep(pollPause)
	}
}

// poll waits under load until done holds. Unlike await, it needs no ready instance and follows no halt.
func (r *run) poll(what string, done func() bool) {
	for polls := 0; !done(); polls++ {
		must(r.ctx.Err())
		if polls > patience {
			r.giveUp(what, status{})
		}
		r.sleep(pollPause)
	}
}

// supervise starts an instance that does not run. It returns 1 if the instance had exited by itself.
func (r *run) supervise(in *instance, earlier int) (exits int) {
	if in.running() {
		return 0
	}
	if in.Daemon != nil {
		last := fmt.Sprintf("exit code %d: %s", in.ExitCode(), in.LogTail(1))
		if r.note("%s: %s", in.name, last); earlier >= maxTries {
			panic(fault{r.blame("the relay keeps exiting"), last})
		}
		exits, r.interrupted = 1, true
	}
	r.note("starting %s", in.name)
	in.start(r.watched)
	return exits
}

// giveUp ends the run with a fault, once the servers have shown that they work.
func (r *run) giveUp(what string, st status) {
	for _, in := range r.instances {
		_, body, err := in.endpoint().Get(r.ctx, "/status")
		r.note("the status of %s: %s, %v", in.name, body, err)
	}
	r.write()
	get(r.kafka.read(false))
	switch {
	case st.Halted != "":
		panic(fault{"no printed way out of the halt " + st.Halt.Reason, st.Halted})
	case st.Cause != "":
		panic(fault{r.blame("never ready again (" + st.Cause + ")"), st.Reason})
	}

	detail := "the relay reports nothing"
	if in := r.active(); in != nil {
		if listed := in.status(r.ctx).Problems; len(listed) > 0 {
			detail = listed[0].What
		}
	}
	panic(fault{r.blame("ready, but " + what + " never comes"), detail})
}

// blame adds the last harmful action to a kind of fault.
func (r *run) blame(kind string) string {
	if len(r.harms) == 0 {
		return kind
	}
	return kind + afterAction + r.harms[len(r.harms)-1].action
}

func (r *run) noteLosses(losses []possibleLoss) {
	for _, l := range losses {
		// A merge keeps the id and widens the range.
		if !slices.ContainsFunc(r.losses, func(k possibleLoss) bool { return k.ID == l.ID && k.Message == l.Message }) {
			r.note("possible loss %s: %s", l.Reason, l.Message)
			l.seen = time.Now()
			r.losses = append(r.losses, l)
		}
	}
}

func (r *run) noteAudit(in *instance, st status) {
	if st.audited().IsZero() {
		return
	}
	if r.purged && st.Audit.Unknown > 0 && st.Audit.Since.After(r.unknown) {
		r.unknown = st.Audit.Since
		r.note("the audit could not check all rows before %s", clock(r.unknown))
	}
	for _, h := range r.harms {
		h.noteAudit(st.audited(), in.started)
	}
}

// exitOpen is the exit code of fix if the problem stays open, as when it could not examine deleted rows.
const exitOpen = 7

// repair runs fix for each possible loss. Kafka must then have the rows that it could examine, and the loss must go
// away. It answers the question of fix truthfully, and gives up only what fix says cannot be checked.
func (r *run) repair() {
	in := r.active()
	if in == nil {
		return
	}
	rowsStay := !r.plan.is("shape", "transient") && !r.plan.is("after", "delete") && !r.plan.delays()
	for _, l := range r.remaining {
		listed := func() bool {
			return slices.ContainsFunc(in.status(r.ctx).Losses, func(k possibleLoss) bool { return k.ID == l.ID })
		}
		if !listed() { // an earlier fix has ended it, or it has grown
			continue
		}
		command := "outbox-relay fix " + l.ID
		code := r.fix(in, command, l.Reason)
		// The operator knows whether the application deletes rows. If it does not, no row may be missing afterwards.
		if code == exitOpen && strings.Contains(r.printed, " --nothing-deleted") && !r.plan.is("shape", "transient") {
			code = r.fix(in, command+" --nothing-deleted", l.Reason)
		}
		r.readRecords()
		missing := r.unrepaired(l)
		if code == 0 || code == exitOpen && rowsStay {
			r.faults = append(r.faults, missing...)
		}
		if code == exitOpen {
			why := "rows are gone"
			if len(missing) == 0 {
				why = r.plan.whyUncheckable()
			}
			if why == "" {
				r.report(fault{"fix needs --give-up without a cause for the possible loss " + l.Reason, l.Message})
			}
			code = r.fix(in, command+" --give-up", l.Reason+", "+cmp.Or(why, "no cause"))
		}
		if listed() {
			r.report(fault{fmt.Sprintf("fix exits %d and leaves the possible loss %s", code, l.Reason), l.Message})
		}
	}
}

// hidesRows are the actions after which no binlog is known to have every row that a table has had.
var hidesRows = []string{
	"purge", "purge-read", "purge-archived", "reset", "reset-overtake", "reset-purge", "reset-keep-gtids", "restore",
	"restore-overtake", "switch-over", "fail-over", "fail-back", "move", "set-statement", "lose-checkpoint",
	"add-column", "drop-column", "swap-table", "reload-one", "replace-cluster", "empty-disk",
}

// whyUncheckable says why fix may be unable to rule out deleted rows, or returns "". The ids prove nothing, because the
// application rolls back.
func (p plan) whyUncheckable() string {
	i := slices.IndexFunc(p.steps, func(step string) bool { return slices.Contains(hidesRows, step) })
	switch {
	case p.is("mode", "poll"):
		return "no binlog is read"
	case i >= 0:
		return "no proof after " + p.steps[i]
	case p.is("history", "no"):
		return "the tables are older than the binlog"
	}
	return ""
}

// fix runs a fix command for the possible loss with that reason, or for a halt, and counts its outcome.
func (r *run) fix(in *instance, command, reason string) (code int) {
	code = r.shell(in, command+" --yes")
	outcome := fmt.Sprint("exit ", code)
	if strings.Contains(command, "--give-up") {
		outcome = "given up"
	} else if strings.Contains(command, "--nothing-deleted") {
		outcome += " on the answer that nothing was deleted"
	}
	r.fixes = append(r.fixes, cmp.Or(reason, "halt")+": "+outcome)
	return code
}

var (
	printedSQL     = regexp.MustCompile(`SET (?:PERSIST|GLOBAL) \w+ = '?\w+'?`)
	printedColumns = regexp.MustCompile(`--assume-columns '([^']*)'`)
	// warnsOfRows matches a halt that says that rows may be left out.
	warnsOfRows = regexp.MustCompile(`discard the outbox rows|unread rows|possible loss|outbox-relay verify|still in the`)
)

// follow does what a halt says, and reports whether it says anything that can be done.
func (r *run) follow(in *instance, st status) bool {
	switch text, command := st.Halted, st.Halt.Command; {
	case printedColumns.MatchString(text):
		source, _ := r.config["source"].(section)
		assumed, _ := source["assume_columns"].([]string)
		r.set("source", "assume_columns", append(assumed, printedColumns.FindStringSubmatch(text)[1]))
		r.stop(r.instances...)
	case st.listedFix() != "":
		r.fix(in, st.listedFix(), "")
	case strings.Contains(command, " skip "):
		r.shell(in, command)
	case command != "":
		r.stop(r.instances...)
		r.shell(in, command)
	case printedSQL.MatchString(text):
		for _, n := range r.db.nodes() {
			must(n.Exec(r.ctx, printedSQL.FindAllString(text, -1)...))
		}
		r.load.connect(r.db.primary.MySQL)
		r.awaitRetry(in, st)
	case strings.Contains(text, "outbox-relay checkpoint set ''"):
		r.stop(r.instances...)
		r.shell(in, "outbox-relay checkpoint set ''")
	case strings.Contains(text, "start over with source.start: snapshot"):
		r.stop(r.instances...)
		r.shell(in, "outbox-relay checkpoint reset")
		r.set("source", "start", "snapshot")
		r.forgetful = true
	default:
		return false
	}
	r.note("followed: %s", st.Halted)
	// A halt that promises a possible loss excuses nothing, so that the loss must cover the rows.
	warns := warnsOfRows.MatchString(st.Halted) && !strings.Contains(st.Halted, "recorded as a possible loss")
	r.halts = append(r.halts, halt{
		reason: st.Halt.Reason, text: st.Halted, warns: warns, since: r.settled, needless: !r.harmed(time.Now()),
	})
	return true
}

// awaitRetry waits until the relay has looked at the server again.
func (r *run) awaitRetry(in *instance, before status) {
	for i := 0; i < patience && in.status(r.ctx).Halted == before.Halted; i++ {
		r.sleep(pollPause)
	}
}

// shell runs a command of the relay, and returns its exit code. A failure is left to show in the relay's state.
func (r *run) shell(in *instance, line string) (code int) {
	r.underLoad(func() {
		cmd := in.command(r.ctx, line)
		out, err := cmd.CombinedOutput()
		r.note("$ %s: %v\n%s", line, err, out)
		code, r.printed = cmd.ProcessState.ExitCode(), string(out)
	})
	must(r.ctx.Err())
	return code
}
