package main

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// The actions of this file change the rule of the second table while some of its rows are unpublished. With
// shape=transient the binlog has the only copy of those rows, so no snapshot makes up for a stretch that nobody reads.

// withoutCleanup accepts the plans in which a row that is left out raises no question for the cleanup.
func withoutCleanup(p plan) bool { return withBinlog(p) && p.is("after", "none") }

// withStalls accepts those of them in which the relay holds the rows of a stalled topic.
func withStalls(p plan) bool { return withoutCleanup(p) && p.is("delivery", "at-least-once") }

func (r *run) watchesBothTables() bool { return slices.Equal(r.watched, tables) }

// restartWith restarts the relay with rules for these tables. The second rule also gets the keys of edit.
func (r *run) restartWith(watched []string, edit section) {
	r.stop(r.instances...)
	r.watched, r.edit = watched, edit
	r.writeConfig()
	r.settle()
}

// resumeSecondTable gives the second table its usual rule back, without the snapshot that could hide a loss. The
// application then writes to the table again.
func (r *run) resumeSecondTable() {
	r.restartWith(tables, section{"from": "latest"})
	r.restartWith(tables, nil)
	r.awaitAudit()
	r.load.tables = tables
}

// addTableLate adds the second table with from: snapshot, after the application has begun to write to it.
func addTableLate(r *run) {
	if r.watchesBothTables() {
		return
	}
	r.settle()
	r.load.tables = tables
	r.write()

	if r.plan.is("shape", "transient") {
		h := r.harm()
		h.earliest, h.lasting, h.searched = time.Time{}, true, true
	}
	r.repeats = true
	watchSecondTable(r, true)
}

// addTableLatest adds the second table with from: latest, which leaves out its earlier rows and must report nothing.
func addTableLatest(r *run) {
	if r.watchesBothTables() {
		return
	}
	r.settle()
	r.load.tables = tables
	r.load.writeEvent(usualEvent, tables[1])
	r.load.tables = tables[:1]

	r.settle()
	r.resumeSecondTable()
}

// removeDrained removes the rule of a table whose rows are all published.
func removeDrained(r *run) {
	addTable(r, true)
	r.load.tables = tables[:1]
	r.settle()

	r.restartWith(tables[:1], nil)
	r.resumeSecondTable()
}

// removeRule removes the rule of a table whose last rows the relay has not read.
func removeRule(r *run) {
	addTable(r, true)
	r.stop(r.instances...)
	r.write()
	r.load.tables = tables[:1]

	r.harm().open = true
	r.restartWith(tables[:1], nil)
	r.resumeSecondTable() // fix needs the rule
}

// narrowRule lets the second rule ignore a type of event for a while. If the table is not in use yet, rows of that type
// are waiting for a stalled topic at the time of the edit. Otherwise they are published, and the edit is harmless.
func narrowRule(r *run) {
	const event = "Viewed"
	if r.watchesBothTables() {
		r.settle()
		r.load.writeEvent(event)
		r.settle()
	} else {
		stallTopic(r)
		r.load.writeEvent(event)
		r.awaitStoredStall()
		r.harm().lasting = true
	}

	r.restartWith(tables, section{"when_not": section{"event_type": []string{event}}, "otherwise": "ignore"})
	r.load.writeEvent(event, tables[1])
	r.settle()
	r.restartWith(tables, nil)
}

// awaitStoredStall waits until the relay has read the rows so far, and has saved a checkpoint during the stall.
func (r *run) awaitStoredStall() {
	written := time.Now()
	var stalled time.Time
	r.poll("the stall", func() bool {
		in := r.active()
		if in == nil {
			return false
		}
		st := in.status(r.ctx)
		if stalled.IsZero() && st.lists("topic_stalled") && st.LastAckedAt.After(written.Add(2*loadPause)) {
			stalled = time.Now()
		}
		return !stalled.IsZero() && st.Checkpoint.SavedAt.After(stalled)
	})
}

// moveRule moves the second rule to a new source with start: snapshot, while the relay has not read the table's last
// rows. The other actions know only one source, so the rule returns once the table is drained.
func moveRule(r *run) {
	addTable(r, true)
	r.stop(r.instances...)
	r.write()

	r.secondSource, r.repeats = fmt.Sprint("moved", r.rounds), true
	r.writeConfig()
	r.awaitBothSources()

	r.secondSource = ""
	r.resumeSecondTable()
}

// awaitBothSources runs one instance until it has published a new row of every key. The application then stops writing
// to the second table, and the instance publishes that table's last rows.
func (r *run) awaitBothSources() {
	in, exits := r.instances[0], 0
	awaitRowsAfter := func(since time.Time, table string) {
		r.poll("delivery from two sources", func() bool {
			exits += r.supervise(in, exits)
			ready := true
			sources := in.status(r.ctx).Sources
			for _, st := range sources {
				r.noteLosses(st.Losses)
				ready = ready && st.Ready && st.CaughtUp
			}
			records, err := r.kafka.read(true)
			r.see(records)
			return ready && len(sources) == 2 && err == nil && r.silentLanes(records, []string{table}, since) == 0
		})
	}
	awaitRowsAfter(time.Now(), tables[0])
	awaitRowsAfter(time.Now(), tables[1])

	last := time.Now()
	r.write()
	r.write() // each transaction has half of the keys
	r.load.tables = tables[:1]
	r.poll("the last rows of the second source", func() bool {
		records, err := r.kafka.read(true)
		r.see(records)
		return err == nil && !slices.ContainsFunc(r.load.rows, func(w row) bool {
			return w.table == tables[1] && w.began.After(last) && !r.seen[w.number]
		})
	})
	awaitRowsAfter(time.Now(), tables[0])
}

// splitSources returns the configuration with each of its two rules in a source of its own.
func (r *run) splitSources(rules []section) section {
	config := maps.Clone(r.config)
	shared := maps.Clone(config["source"].(section))
	address := shared["address"]
	delete(shared, "address")
	delete(config, "tables")

	config["source"] = shared
	config["sources"] = []section{
		{"name": "first", "address": address, "relay_name": r.kafka.name, "tables": rules[:1]},
		{"name": r.secondSource, "address": address, "start": "snapshot", "tables": rules[1:]},
	}
	return config
}
