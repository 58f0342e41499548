package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file judges a run. It does no I/O, and shares no code with the relay.

// fault is a broken promise. Faults of one kind are reported together.
type fault struct{ kind, detail string }

// afterAction separates a kind of fault from the action that it is blamed on.
const afterAction = ", after "

// slack allows for the whole seconds in which servers and possible losses state times.
const slack = 3 * time.Second

// passSlack allows for the rows that commit while a pass of the audit chooses its rows.
const passSlack = 500 * time.Millisecond

// lane is a sequence of rows whose order is promised.
type lane struct{ table, key string }

// row is what the application wrote. It committed between began and ended.
type row struct {
	lane

	number       int
	id           string // in its table
	began, ended time.Time
	rolledBack   bool
	undone       bool // committed, and then lost by the database
	leftOut      bool // by from: latest, or by a condition of its rule; a later snapshot may still publish it
	ending       ending
	overtaken    bool // its dead letter parks no key, so it may come after later rows
	misspelled   bool // it waited for another topic than its key's other rows, so it has no place in their order
}

func (r row) isPoison() bool { return r.ending != sound && !r.misspelled }

func (r row) exists() bool { return !r.rolledBack && !r.undone }

// owed reports whether the row belongs in Kafka.
func (r row) owed() bool { return r.exists() && !r.leftOut }

func (r row) within(since, until time.Time) bool {
	return !r.ended.Before(since) && !r.began.After(until)
}

// record is a row in Kafka.
type record struct {
	lane

	number    int
	partition int32
}

// harm is an action that may cost rows.
type harm struct {
	action       string
	round        int
	began        time.Time // when the action did
	since, until time.Time // the commit times of the rows at stake
	earliest     time.Time // at which its possible loss may begin; zero if the relay cannot know
	recovered    time.Time // when the relay delivered again; zero until then
	lasting      bool      // rows are at stake until then
	open         bool      // rows are at stake until the end of the run
	excused      bool      // the relay cannot know of it at all
	searched     bool      // only a search of the binlog shows its rows, and that may end after the recovery
	topicsOf     []string  // the tables whose topics lost records, if Kafka is to blame
	newTopics    bool      // those topics were replaced, which their ids show
	unaudited    time.Time // the audit cannot have read back the rows that were committed later
	through      time.Time // the first that the audit showed afterwards
	witnessed    bool      // one process wrote to every partition before and after it
}

func (h *harm) reaches(r row) bool {
	until := h.until
	switch {
	case h.open:
		until = r.began
	case h.lasting:
		until = h.recovered
	}
	return r.within(h.since, until) && (h.topicsOf == nil || slices.Contains(h.topicsOf, r.table))
}

// explains reports whether the relay was still dealing with the action at that time.
func (h *harm) explains(t time.Time) bool {
	return !t.Before(h.began) && (h.recovered.IsZero() || !t.After(h.recovered))
}

// noteAudit narrows the rows that the audit may have read back before Kafka lost them. A process that was running then
// may have been at the end of a pass, so only the next one counts.
func (h *harm) noteAudit(through, processStart time.Time) {
	h.through = cmp.Or(h.through, through)
	if (processStart.After(h.until) || through.After(h.through)) && through.Before(h.unaudited) {
		h.unaudited = through
	}
}

// halt is one whose advice was followed.
type halt struct {
	reason, text string
	warns        bool      // it said that rows may be left out
	needless     bool      // the relay had recovered from every harmful action
	since, until time.Time // the settles before and after it
}

// possibleLoss is as in /status.
type possibleLoss struct {
	ID      string    `json:"id"`
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	From    time.Time `json:"from"`
	To      time.Time `json:"to"`
	Open    bool      `json:"open"`
	Tables  []string  `json:"tables"`
	Topics  []string  `json:"topics"`
	Verify  string    `json:"verify_command"`

	seen time.Time // when the swarm first did
}

// mayComeLate reports whether the relay can find such a loss after it has delivered new rows.
func (l possibleLoss) mayComeLate() bool {
	return l.ofAudit() || l.Reason == "unwatched_table" || l.ofKafka()
}

func (l possibleLoss) ofKafka() bool { return strings.HasPrefix(l.Reason, "kafka_") }

func (l possibleLoss) ofAudit() bool { return l.Reason == "audit" || l.Reason == "unaudited" }

// namesRows reports whether its command selects rows by id, and not a period.
func (l possibleLoss) namesRows() bool {
	return strings.Contains(l.Verify, " --ids ") || strings.Contains(l.Verify, " --loss ")
}

func (l possibleLoss) covers(r row) bool {
	names := func(list []string) bool {
		return len(list) == 0 || slices.ContainsFunc(list, func(name string) bool {
			return strings.HasSuffix(name, "."+r.table)
		})
	}
	return !r.ended.Before(l.From) && (l.Open || !r.began.After(l.To)) && names(l.Tables) && names(l.Topics)
}

// evidence is what happened in a run.
type evidence struct {
	rows      []row
	end       time.Time    // later rows may still be on their way
	records   []record     // at the end
	seen      map[int]bool // the rows that were in Kafka at any time
	gone      []int        // the rows that the delayed delete had removed before the repairs, if Kafka lost any
	harms     []*harm
	halts     []halt
	losses    []possibleLoss // every one that the relay showed
	remaining []possibleLoss // at the end
	writer    int            // the process that was active at the last settle
	purged    bool           // binlogs were purged, perhaps after the relay had read them and before the audit had
	unknown   time.Time      // after a purge, the audit has warned that it could not check some rows before this

	audited     bool
	exactlyOnce bool
	interrupted bool // a relay ended or may have lost its lease, so at-least-once delivery may repeat rows
	repeats     bool // any delivery may repeat rows, as after a snapshot
	forgetful   bool // the checkpoint was lost, and with it the possible losses and the audit's progress
}

func (e *evidence) see(records []record) {
	if e.seen == nil {
		e.seen = map[int]bool{}
	}
	for _, c := range records {
		e.seen[c.number] = true
	}
}

// judge returns one fault of each kind.
func (e *evidence) judge() []fault {
	faults := slices.Concat(e.lostRows(), e.wrongRecords(), e.falseAlarms())
	slices.SortStableFunc(faults, func(a, b fault) int { return cmp.Compare(a.kind, b.kind) })
	return slices.CompactFunc(faults, func(a, b fault) bool { return a.kind == b.kind })
}

// takenByKafka returns the actions by which Kafka may have lost the row after acknowledging it.
func (e *evidence) takenByKafka(r row) []*harm {
	return slices.DeleteFunc(slices.Clone(e.harms), func(h *harm) bool { return h.topicsOf == nil || !h.reaches(r) })
}

// auditMustNotice reports whether the audit looked for a row only after Kafka had lost it.
func (e *evidence) auditMustNotice(r row, h *harm) bool {
	began := r.began.Add(-passSlack)
	return e.audited && !e.forgetful && began.After(h.unaudited) && began.After(e.unknown)
}

// present returns the numbers of the rows that Kafka has at the end.
func (e *evidence) present() map[int]bool {
	present := map[int]bool{}
	for _, c := range e.records {
		present[c.number] = true
	}
	return present
}

func (e *evidence) lostRows() (faults []fault) {
	present, lost := e.present(), map[string][]row{}
	for _, r := range e.rows {
		covered := slices.ContainsFunc(e.losses, func(l possibleLoss) bool { return l.covers(r) })
		if !r.owed() || r.ending == givenUp || !r.ended.Before(e.end) || present[r.number] {
			continue
		}
		kind := e.explain(r)
		if covered && kind != "" && !e.forgetful &&
			!slices.ContainsFunc(e.remaining, func(l possibleLoss) bool { return l.covers(r) }) {
			kind, covered = "a possible loss is forgotten", false
		}
		if !covered && kind != "" {
			lost[kind] = append(lost[kind], r)
		}
	}
	for kind, rows := range lost {
		first, last := rows[0], rows[len(rows)-1]
		faults = append(faults, fault{kind, fmt.Sprintf("%d rows are missing, from row %d of %s (%s) to row %d (%s)",
			len(rows), first.number, first.table, clock(first.ended), last.number, clock(last.ended))})
	}
	return faults
}

// explain returns the kind of fault that a missing row is unless a possible loss covers it, or "" if it is none.
func (e *evidence) explain(r row) string {
	if taken := e.takenByKafka(r); len(taken) > 0 {
		h := taken[0]
		if h.witnessed || e.auditMustNotice(r, h) {
			return "Kafka's loss goes unnoticed" + afterAction + h.action
		}
		return ""
	}
	kind := "rows are lost silently"
	for _, h := range e.halts {
		if r.within(h.since, h.until) {
			if h.warns {
				return ""
			}
			kind = "the advice of the halt " + h.reason + " loses rows and does not say so"
		}
	}
	var cause, before *harm
	for _, h := range e.harms {
		switch {
		case h.reaches(r) && (h.excused || h.searched && e.erasedFromBinlog(r)):
			return ""
		case h.reaches(r) && cause == nil:
			cause = h
		case h.until.Before(r.ended):
			before = h
		}
	}
	switch {
	case cause != nil:
		return kind + afterAction + cause.action
	case before != nil:
		return "later rows, which were never at stake, are lost" + afterAction + before.action
	}
	return kind
}

// erasesBinlog are the harmful actions after which the binlog may not have the rows that were at stake.
var erasesBinlog = []string{
	"purge", "reset", "reset-overtake", "reset-purge", "reset-keep-gtids", "restore", "restore-overtake", "fail-over",
	"fail-back", "move", "set-statement",
}

// erasedFromBinlog reports whether a search of the binlog may be unable to find the row.
func (e *evidence) erasedFromBinlog(r row) bool {
	return slices.ContainsFunc(e.harms, func(h *harm) bool {
		return slices.Contains(erasesBinlog, h.action) && r.within(h.since, h.until)
	})
}

// wrongRecords checks that each record is a committed row, and the order of each key. A key may step back, to
// repeat rows, only for a cause that the manual names. A row may come late only if it was at stake.
func (e *evidence) wrongRecords() (faults []fault) {
	mayRepeat := e.repeats || len(e.harms) > 0 || e.interrupted && !e.exactlyOnce
	newest, partition, had := map[lane]int{}, map[lane]int32{}, map[int]bool{}
	for _, c := range e.records {
		add := func(kind string) {
			faults = append(faults, fault{kind, fmt.Sprintf("row %d of %s, key %s, in partition %d after row %d",
				c.number, c.table, c.key, c.partition, newest[c.lane])})
		}
		if c.number < 1 || c.number > len(e.rows) || e.rows[c.number-1].lane != c.lane {
			add("a record is not what was written")
			continue
		}
		r := e.rows[c.number-1]
		switch first, known := partition[c.lane]; {
		case r.rolledBack:
			add("a row that was rolled back is published")
		case r.ending == givenUp:
			add("a row that was given up is published")
		case known && first != c.partition:
			add("a key is in two partitions")
		case had[c.number] && !mayRepeat:
			add("a row is repeated without a cause")
		case had[c.number], c.number > newest[c.lane], r.overtaken, r.misspelled, r.leftOut:
		case !slices.ContainsFunc(e.harms, func(h *harm) bool { return h.reaches(r) }) &&
			!slices.ContainsFunc(e.halts, func(h halt) bool { return r.within(h.since, h.until) }):
			add("a key is out of order")
		}

		had[c.number], partition[c.lane] = true, c.partition
		if !r.misspelled {
			newest[c.lane] = max(newest[c.lane], c.number)
		}
	}
	return faults
}

// falseAlarms checks that each halt and possible loss has a cause, and that a loss is no wider than its causes.
func (e *evidence) falseAlarms() (faults []fault) {
	for _, h := range e.halts {
		if h.needless {
			faults = append(faults, fault{"harmless actions lead to the halt " + h.reason, h.text})
		}
	}
	for i, l := range e.losses {
		bounds, caused := e.widest(l, e.losses[:i])
		switch {
		case slices.ContainsFunc(e.losses[:i], func(k possibleLoss) bool { return k.ID == l.ID }):
		case !caused:
			faults = append(faults, fault{"harmless actions lead to the possible loss " + l.Reason, l.Message})
		case l.ofAudit(): // a table says only in which pass a row appeared
		case !bounds.From.IsZero() && l.From.Before(bounds.From.Add(-slack)):
			faults = append(faults, fault{"the possible loss " + l.Reason + " begins before its cause",
				l.Message + "; all rows until " + clock(bounds.From) + " were dealt with"})
		case !bounds.Open && (l.Open || l.To.After(bounds.To.Add(slack))):
			faults = append(faults, fault{"the possible loss " + l.Reason + " ends after its cause",
				l.Message + "; the relay had recovered at " + clock(bounds.To)})
		}
	}
	return faults
}

// widest returns the range of the actions that can have caused l, and of the earlier losses that can have merged with
// it. It reports whether there is such an action.
func (e *evidence) widest(l possibleLoss, earlier []possibleLoss) (bounds possibleLoss, caused bool) {
	bounds.From = l.seen
	add := func(from, to time.Time, open bool) {
		if from.Before(bounds.From) {
			bounds.From = from
		}
		if to.After(bounds.To) {
			bounds.To = to
		}
		bounds.Open = bounds.Open || open
	}
	for i, h := range e.harms {
		late := l.mayComeLate() || h.searched
		if !h.explains(l.seen) && (!late || l.seen.Before(h.began)) {
			continue
		}
		caused = true
		add(h.earliest, h.recovered, h.open)
		if late {
			add(h.earliest, l.seen, false)
		}
		// The recovery from one action can drop the time of the position before the relay learns of the next.
		if i > 0 && h.round == e.harms[i-1].round {
			bounds.From = time.Time{}
		}
	}
	for _, k := range earlier {
		if k.Reason == l.Reason {
			add(k.From, k.To, k.Open)
		}
	}
	return bounds, caused
}

// harmed reports whether a harmful action explains a halt at that time.
func (e *evidence) harmed(t time.Time) bool {
	return slices.ContainsFunc(e.harms, func(h *harm) bool { return h.explains(t) })
}

// unrepaired checks a possible loss whose printed repair should have brought back every row.
func (e *evidence) unrepaired(l possibleLoss) []fault {
	present := e.present()
	for _, r := range e.rows {
		taken := e.takenByKafka(r)
		if l.namesRows() && len(taken) > 0 && !e.auditMustNotice(r, taken[0]) {
			continue // it may have been in Kafka when the audit looked
		}
		if e.lostAfterDeleting(r) && !l.ofKafka() && !l.ofAudit() {
			continue // that is another loss
		}
		if r.owed() && r.ended.Before(e.end) && l.covers(r) && !present[r.number] {
			return []fault{{"the repair of the possible loss " + l.Reason + " leaves a row missing",
				fmt.Sprintf("row %d of %s (%s); %s", r.number, r.table, clock(r.ended), l.Message)}}
		}
	}
	return nil
}

// finishedUnpublished checks the numbers of the rows that are marked or deleted.
func (e *evidence) finishedUnpublished(rows []row, finished []int) []fault {
	for _, n := range finished {
		if r := rows[n-1]; !e.seen[n] && len(e.takenByKafka(r)) == 0 {
			return []fault{{"a row is marked or deleted unpublished",
				fmt.Sprintf("row %d of %s (%s)", n, r.table, clock(r.ended))}}
		}
	}
	return nil
}

func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }
