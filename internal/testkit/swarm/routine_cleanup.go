package main

import (
	"fmt"
	"strconv"
	"time"
)

// This file judges the cleanup of mainTable, row by row.

// storedRow is a row that the application has committed to mainTable.
type storedRow struct {
	number int
	began  time.Time // before its commit
}

// census says where the rows of mainTable are.
type census struct {
	rows    []storedRow
	inTable map[int]bool
	at      time.Time    // after the table was read
	inKafka map[int]bool // at any time; read after the table
}

// wronglyDeleted describes the first row that is gone although Kafka lacks it or it is too young, or returns "".
func (c census) wronglyDeleted(minAge time.Duration) string {
	for _, r := range c.rows {
		switch age := c.at.Sub(r.began); {
		case c.inTable[r.number]:
		case !c.inKafka[r.number]:
			return fmt.Sprintf("row %d is gone, and Kafka lacks it", r.number)
		case age < minAge:
			return fmt.Sprintf("row %d is gone within %v", r.number, age)
		}
	}
	return ""
}

// left describes the first delivered row that is still in the table, or returns "".
func (c census) left() string {
	for _, r := range c.rows {
		if c.inTable[r.number] && c.inKafka[r.number] {
			return fmt.Sprintf("row %d is delivered, and still in the table", r.number)
		}
	}
	return ""
}

// takeCensus reads the table and then the topics. A wrong deletion ends the episode.
func (e *episode) takeCensus() census {
	c := census{rows: e.application.storedRows(), inTable: map[int]bool{}}
	const numbers = "SELECT SUBSTRING(idempotency_key, LENGTH('event-') + 1) FROM " + mainTable
	for _, values := range get(selectAll(e.ctx, e.application.db, numbers)) {
		c.inTable[get(strconv.Atoi(values[0].String))] = true
	}
	c.at = time.Now()

	retry(e.ctx, func() error { return e.consumer.read(e.ctx, e.kafka.Addrs()) })
	c.inKafka = e.consumer.present()

	var minAge time.Duration // the table's owner may delete a marked row at once
	if e.plan.delays() {
		minAge = rowRetention
	}
	if wrong := c.wronglyDeleted(minAge); wrong != "" {
		e.fail("a row is deleted wrongly", wrong)
	}
	return c
}

// awaitPublished waits until the rows that meet an SQL condition are marked. Under the delayed delete it waits only for
// their records, so the next step meets rows that wait.
func (e *episode) awaitPublished(condition string) {
	if e.plan.delays() {
		e.awaitDelivery()
		return
	}
	e.awaitNoRows("marking", condition+" AND status <> 'PUBLISHED'")
}
