package main

import (
	"fmt"
	"time"
)

// The actions of this file change the payloads of published rows. They keep each row's number, since polling and
// snapshots may read it again.

// eraseAtOnce removes personal data from rows that are seconds old.
func (e *episode) eraseAtOnce() {
	e.changePayloads(0, "JSON_REMOVE(payload, '$.text')", "aggregate_id LIKE '%-0'")
	e.dismissFilledRows()
}

// eraseLater removes it from rows that are a month old. The delayed delete leaves none.
func (e *episode) eraseLater() {
	if e.plan.delays() {
		return
	}
	e.changePayloads(30*24*time.Hour, "JSON_REMOVE(payload, '$.text')", "aggregate_id LIKE '%-0'")
}

// backfillPayloads adds a field to every payload.
func (e *episode) backfillPayloads() {
	e.changePayloads(0, "JSON_SET(payload, '$."+e.newName("field")+"', 1)", "TRUE")
	e.dismissFilledRows()
}

// dismissFilledRows follows the runbook after an UPDATE of new rows. The relay cannot know whether consumers need the
// new values, so it must list rows_filled, which raises a ticket but no page. Polling does not see the UPDATE.
func (e *episode) dismissFilledRows() {
	if e.plan.is("mode", "poll") {
		return
	}
	e.await("rows_filled", func() string {
		for _, in := range e.instances {
			st := in.status(e.ctx)
			if id := st.problem("rows_filled").ID; id != "" && st.Role == "active" {
				e.output(fmt.Sprintf("dismiss %s --set http.address=%s", id, in.endpoint()))
				return ""
			}
		}
		return "the active instance does not list the problem"
	})
}

// changePayloads updates published rows, after it has made some older by age. Retention must then delete them.
func (e *episode) changePayloads(age time.Duration, payload, where string) {
	event := e.newName("Signed")
	written := "event_type = '" + event + "'"
	e.application.hold(func() { must(e.application.write(transaction{event: event})) })
	e.awaitPublished(written)
	if e.plan.delays() {
		e.changeWaitingRows(payload, where+" AND "+written)
		e.awaitNoRows("retention", written)
		return
	}

	if age > 0 {
		e.exec(fmt.Sprintf("UPDATE app.%s SET created_at = created_at - INTERVAL %.0f SECOND WHERE %s",
			mainTable, age.Seconds(), written))
		where += " AND " + written
	}
	e.exec(fmt.Sprintf("UPDATE app.%s SET payload = %s WHERE status = 'PUBLISHED' AND %s", mainTable, payload, where))
	e.awaitNoRows("retention", written)
}

// changeWaitingRows updates rows inside the delay. Kafka lacks their new values, so their owner deletes them once they
// are due, as the manual says.
func (e *episode) changeWaitingRows(payload, where string) {
	e.exec(fmt.Sprintf("UPDATE app.%s SET payload = %s WHERE %s", mainTable, payload, where))
	due := time.Now().Add(rowRetention)
	e.letRowsAge()
	time.Sleep(time.Until(due))
	e.exec(fmt.Sprintf("DELETE FROM app.%s WHERE %s", mainTable, where))
}
