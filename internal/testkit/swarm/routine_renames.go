package main

// renameColumn renames a published column, and then changes the rule. Polling cannot follow that, so there a second
// column replaces the first, and the rule reads both in between.
func (e *episode) renameColumn() {
	e.addHeader()
	e.awaitQuiet()
	headers := e.rules[0]["headers"].([]any)
	header := headers[len(headers)-1].(section)
	before, after := header["name"].(string), e.newName("account")
	publish := func(value string) {
		header["value"] = value
		e.deployRules()
	}
	if e.plan.is("mode", "binlog") {
		e.exec(alterMainTable + "RENAME COLUMN " + before + " TO " + after)
		publish("{" + after + "}")
		return
	}
	e.exec(alterMainTable + "ADD " + after + " VARCHAR(20) NULL")
	e.awaitQuiet()
	publish("{" + after + "|or:" + before + "}")
	e.exec(alterMainTable + "ALTER " + after + " SET DEFAULT 'main'")
	e.awaitQuiet()
	publish("{" + after + "}")
	e.exec(alterMainTable + "DROP " + before)
}

// renameTable renames the newest table, and changes its rule while the application writes under the new name.
func (e *episode) renameTable() {
	last, name := e.newestTable(), e.newName("renamed")
	e.rename(last, name)
	e.application.hold(func() { must(e.application.write(transaction{event: usualEvent})) })
	e.rules[last]["table"] = "app." + name
	e.deployRules()
}

// changeRuleThenRename deploys the newest table's next name before its migration.
func (e *episode) changeRuleThenRename() {
	last, name := e.newestTable(), e.newName("renamed")
	e.rules[last]["table"] = "app." + name
	e.exec("CREATE TABLE app." + name + " LIKE app." + e.application.tables[last]) // GRANT needs the table
	e.writeConfig()
	e.grantMySQL()
	e.exec("DROP TABLE app." + name)
	e.check()
	e.applyRules()
	e.application.hold(func() { must(e.application.write(transaction{event: usualEvent})) })
	e.awaitDelivery()
	e.rename(last, name)
}

func (e *episode) rename(table int, name string) {
	e.application.hold(func() {
		if e.plan.is("mode", "poll") { // the rows in flight would be repeated
			e.awaitPublished(publishable)
		}
		e.exec("RENAME TABLE app." + e.application.tables[table] + " TO app." + name)
		e.application.tables[table] = name
	})
}
