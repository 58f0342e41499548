// Package afterpublish carries out tables[].after_publish: it marks, deletes and archives outbox rows that Kafka has.
//
// A Table builds the statements. A Marker finds the published rows by reading the binlog a second time, up to the
// stored checkpoint. A Cleaner applies the retention. DESIGN.md explains why no unpublished row is touched.
package afterpublish
