package main

import "time"

// stallTopic lets the second table's topic be missing until the next settle. It deletes the topic before the first
// row, so Kafka loses nothing. Once the table is in use, it does nothing.
func stallTopic(r *run) {
	if r.watchesBothTables() {
		return
	}
	addTable(r, true)
	r.kafka.deleteTopics(r.kafka.topic(tables[1]))
	r.atSettle = append(r.atSettle, func() { r.kafka.createTopic(tables[1]) })
	r.sleep(2 * time.Second) // for a checkpoint that knows of the stall
}
