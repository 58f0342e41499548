package main

import (
	"fmt"
	"maps"
	"slices"
)

// runTenants gives a pattern's rule to a database per tenant. Tenants are created, migrated one by one, locked, dumped
// and dropped, and the other tables must flow throughout.
func (e *episode) runTenants() {
	prefix := e.newName("tenant") + "_"
	tables := e.application.tables
	tenants := []string{e.createTenant(prefix + "a")}
	rule := maps.Clone(e.rules[0])
	rule["table"] = prefix + "%.events"
	if e.plan.is("mode", "binlog") {
		rule["from"] = "latest"
	}
	if e.plan.hasTransientTables() {
		delete(rule, "after_publish")
	}
	e.rules = append(e.rules, rule)
	e.deployRules()
	writeTo := func(tenants []string) {
		e.application.hold(func() { e.application.tables = slices.Concat(tables, tenants) })
	}
	writeTo(tenants)
	for _, name := range []string{"b", "c"} {
		tenants = append(tenants, e.createTenant(prefix+name))
		writeTo(tenants)
	}
	e.awaitQuiet()

	for _, table := range tenants {
		e.exec("ALTER TABLE " + table + " ADD region VARCHAR(20) NULL AFTER id")
		e.deliverOne()
	}

	e.application.hold(func() { e.awaitPublished(publishable) })
	writeTo(tenants[1:])
	e.whileLocked(tenants[0], e.deliverOne)
	writeTo(tenants)
	dump(e.ctx, e.primary, prefix+"a", prefix+"b", prefix+"c")
	e.awaitQuiet()

	writeTo(nil)
	e.awaitDelivery()
	for _, name := range []string{"a", "b"} {
		e.exec("DROP DATABASE " + prefix + name)
		e.deliverOne()
	}
	e.rules = e.rules[:len(e.rules)-1]
	e.deployRules()
	e.awaitQuiet()
	e.exec("DROP DATABASE " + prefix + "c")
}

// createTenant returns the outbox table of a new database.
func (e *episode) createTenant(database string) string {
	e.exec("CREATE DATABASE "+database, fmt.Sprintf("CREATE TABLE %s.events LIKE app.%s", database, mainTable))
	return database + ".events"
}

// deliverOne writes a transaction, and waits until Kafka has it.
func (e *episode) deliverOne() {
	e.application.hold(func() { must(e.application.write(transaction{event: usualEvent})) })
	e.awaitDelivery()
}

func (e *episode) whileLocked(table string, work func()) {
	session := get(e.primary.Open(""))
	defer session.Close() // which unlocks
	session.SetMaxOpenConns(1)
	get(session.ExecContext(e.ctx, "LOCK TABLES "+table+" WRITE"))
	work()
}
