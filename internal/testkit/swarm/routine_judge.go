package main

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"
)

const (
	lookPause = 300 * time.Millisecond
	// maxLooks bounds a wait. Each look needs responses from the instances and from Prometheus, so a slow machine gets
	// more time than the two and a half minutes of the pauses.
	maxLooks = 500
)

// fail ends the episode with a fault.
func (e *episode) fail(kind, detail string) {
	must(e.ctx.Err())
	e.Logf("FAULT: %s: %s", kind, detail)
	panic(fault{kind + afterAction + e.action, detail})
}

// unless returns the obstacle, or "" if ok.
func unless(ok bool, obstacle string) string {
	if ok {
		return ""
	}
	return obstacle
}

// await waits until nothing is in the way. Meanwhile, whatever would wake an operator is a fault.
func (e *episode) await(what string, obstacle func() string) {
	e.poll(what, func() string {
		found := obstacle()
		e.inspect()
		return found
	})
}

// poll calls obstacle until it returns "".
func (e *episode) poll(what string, obstacle func() string) {
	var last string
	for range maxLooks {
		must(cmp.Or(e.ctx.Err(), e.application.failure()))
		found := obstacle()
		if found == "" {
			return
		}
		if found != last {
			e.Logf("waiting for %s: %s", what, found)
		}
		last = found
		time.Sleep(lookPause)
	}
	e.fail("the wait for "+what+" does not end", last)
}

// inspect looks for what may never happen, however briefly.
func (e *episode) inspect() {
	for _, in := range e.instances {
		st := in.status(e.ctx)
		switch {
		case !in.running():
			e.fail("the relay exits", fmt.Sprintf("%s, with %d", in.name, in.ExitCode()))
		case st.Halted != "":
			e.fail("the halt "+st.Halt.Reason, st.Halted)
		case len(st.Losses) > 0:
			e.fail("the possible loss "+st.Losses[0].Reason, st.Losses[0].Message)
		case st.ReloadError != "":
			e.fail("a reload is refused", st.ReloadError)
		}
	}
	if pages := e.prometheus.pages(); len(pages) > 0 {
		e.fail(pages[0]["alertname"]+" pages", fmt.Sprint(pages))
	}
}

var alarmLine = regexp.MustCompile(` msg=(halted |"rows may be missing from Kafka").*`)

// inspectLog finds a halt or a possible loss that came and went between two looks.
func (e *episode) inspectLog(in *instance) {
	if line := alarmLine.FindString(in.Log()); line != "" {
		e.fail("the log has a halt or a possible loss", in.name+":"+line)
	}
}

// awaitQuiet waits until new rows arrive, no instance warns, and no alert is firing or even pending. So no alert is
// missed because the next action, or the end of the episode, came before its delay had passed.
func (e *episode) awaitQuiet() {
	e.application.hold(func() { must(e.application.write(transaction{event: usualEvent})) })
	e.await("readiness", e.unready)
	since := time.Now()
	e.awaitDelivery()
	e.await("quiet", func() string {
		return cmp.Or(e.unready(), e.warning(), e.prometheus.unsettled(since, len(e.instances)))
	})
	for _, in := range e.instances {
		e.inspectLog(in)
	}
}

func (e *episode) unready() string {
	active := 0
	for _, in := range e.instances {
		st := in.status(e.ctx)
		if !st.Ready {
			return fmt.Sprintf("%s is not ready (%s): %s", in.name, st.Cause, st.Reason)
		}
		if st.Role == "active" {
			active++
		}
	}
	return unless(active == 1, fmt.Sprint(active, " instances are active"))
}

func (e *episode) warning() string {
	for _, in := range e.instances {
		if warnings := in.status(e.ctx).Warnings; len(warnings) > 0 {
			return in.name + " warns: " + strings.Join(warnings, "; ")
		}
	}
	return ""
}

// awaitDelivery waits until the consumer has all rows so far, and checks their order and their cleanup.
func (e *episode) awaitDelivery() {
	rows := e.application.ledger()
	e.await("delivery", func() string {
		e.takeCensus()
		return e.consumer.missing(rows)
	})
	if wrong := e.consumer.wrong(e.application.ledger()); wrong != "" {
		e.fail("a record is wrong", wrong)
	}
}

// awaitAudit waits until the audit has passed all rows so far.
func (e *episode) awaitAudit() {
	now := time.Now()
	e.await("the audit", func() string {
		for _, in := range e.instances {
			if in.status(e.ctx).Audit.Through.After(now) {
				return ""
			}
		}
		return "it has not reached " + clock(now)
	})
}

// publishable is the SQL condition of all rows but those that the rules have ignored.
const publishable = "(event_type = '" + usualEvent + "' OR status = 'PUBLISHED')"

// awaitNoRows waits until no row meets an SQL condition.
func (e *episode) awaitNoRows(what, condition string) {
	for _, table := range e.application.tables {
		statement := fmt.Sprintf("SELECT COUNT(*) FROM %s WHERE %s", table, condition)
		e.await(what, func() string {
			count := get(selectAll(e.ctx, e.application.db, statement))[0][0].String
			return unless(count == "0", count+" rows are left in "+table)
		})
	}
}

// plantLoss hides a row from both modes: it is not in the binlog, and it looks published. That must page, and
// the row must outlast its retention.
func (e *episode) plantLoss() {
	e.action = "a planted loss"
	const planted = " WHERE idempotency_key = 'event--1'"
	e.application.hold(func() {
		row := e.application.tuple(transaction{event: usualEvent}, "order", "lost", -1)
		statements := []string{"SET sql_log_bin = 0", "BEGIN", insertInto(mainTable, row)}
		if !e.plan.delays() {
			statements = append(statements, "UPDATE app."+mainTable+" SET status = 'PUBLISHED', published_at = NOW(6)"+planted)
		}
		e.exec(append(statements, "COMMIT")...)
	})
	overdue := time.Now().Add(2*rowRetention + slack) // the search for rows that stay has seen it by then

	e.poll("a page", func() string {
		for _, page := range e.prometheus.pages() {
			if page["alertname"] == "OutboxRelayPossibleLoss" && page["reason"] == "audit" {
				return ""
			}
		}
		return "OutboxRelayPossibleLoss does not fire"
	})

	time.Sleep(time.Until(overdue))
	if len(query(e.ctx, e.primary, "SELECT 1 FROM app."+mainTable+planted)) == 0 {
		e.fail("a row is deleted wrongly", "the planted row is gone, and Kafka lacks it")
	}
}
