// Package rowdiff detects outbox events that an application has written with an UPDATE. The relay publishes only the
// INSERTs in the binlog, so those events would be missing from Kafka without any warning. For example, an ORM inserts a
// row with the payload {} and sets the real payload with an UPDATE, and Kafka receives only {}.
//
// The relay creates a Detector for each session, and the binlog reader passes the updated rows of each transaction to
// it. The Detector reports the rows whose update looks like an event, and the relay stores their ids in a row list.
// Harmless updates, such as marking a row as published, are not reported. The package also detects tables in which rows
// are deleted before they are published. DESIGN.md has the rules.
package rowdiff

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// maxCachedTables bounds Detector.tables. A full cache is emptied.
const maxCachedTables = 2000

// Options describe the relay's rules. The zero value is correct if no rule sets after_publish or on_update.
type Options struct {
	// Rules has the table and the cleanup policy of each rule, in the same order as the router's rules.
	Rules outbox.Rules
	// Silent has the indexes of the rules with "on_update: ignore". The updates of their rows are not reported.
	Silent map[int]bool
}

// Silences reports whether a table has at least one rule, and all of its rules have "on_update: ignore". If foldCase is
// set, table names are compared without regard to case.
func (o *Options) Silences(table router.TableName, foldCase bool) bool {
	silent := false
	for i := range o.Rules {
		// Skip the rules that cannot match any row of the table. LeavesOut tests a list, so it gets a list of one rule.
		if o.Rules[i:i+1].LeavesOut(catalog.TableName(table), foldCase) {
			continue
		}
		if !o.Silent[i] {
			return false
		}
		silent = true
	}
	return silent
}

// Detector decides which updates look like events. It does so mainly by routing a row with its old values and with its
// new values, and comparing the two records. A Detector and its watches must be used only on the goroutine that uses
// the router.
type Detector struct {
	// OnEarlyDelete, if set, is called when a committed transaction has deleted a row that may not have been published
	// yet. It is called at most once per loss.EarlyDeleteInterval for each cached version of a table.
	OnEarlyDelete func(table string, at time.Time)

	options Options
	routes  *router.Router
	report  func(gtid.GTID, []rowlist.Entry)
	tables  map[*event.Table]*tableLayout // the cache of layoutOf

	// insertedRecord and finalRecord are reusable buffers for the records of a row before and after an update.
	insertedRecord, finalRecord router.Record
}

// New returns a Detector that calls report for each committed transaction in which an update looks like an event.
func New(o Options, routes *router.Router, report func(gtid.GTID, []rowlist.Entry)) *Detector {
	return &Detector{options: o, routes: routes, report: report, tables: map[*event.Table]*tableLayout{}}
}

// Watch returns the object that receives the updated and deleted rows of one transaction. It implements
// binlog.Options.WatchUpdates.
func (d *Detector) Watch() binlog.UpdateWatch { return &transactionWatch{detector: d} }

// layoutOf returns the cached layout of a table, and builds the layout on first use. It returns nil if the table's
// columns do not fit the rules.
func (d *Detector) layoutOf(t *event.Table) *tableLayout {
	known, ok := d.tables[t]
	if ok {
		return known
	}

	if len(d.tables) >= maxCachedTables {
		clear(d.tables)
	}

	name := router.TableName{Schema: t.Schema, Name: t.Name}
	binding, err := d.routes.Bind(t)
	if err == nil {
		policy, _ := d.options.Rules.PolicyOf(catalog.TableName(name), t.FoldCase)
		known = newTableLayout(t, binding, policy)
		known.ignoresUpdates = d.options.Silences(name, t.FoldCase)
	}
	d.tables[t] = known

	return known
}

// reportsUpdatesOf reports whether an update of the row with these cells should be reported. It returns false if the
// rules ignore the row, or if the row's rule has "on_update: ignore".
func (d *Detector) reportsUpdatesOf(t *tableLayout, cells []event.Cell) bool {
	defer d.finalRecord.Release()
	outcome, _ := d.routes.Route(t.binding, cells, router.Meta{}, 0, &d.finalRecord)
	return outcome != router.Ignored && !d.options.Silent[int(d.finalRecord.Rule)]
}

// sameRecord reports whether two versions of a row produce the same Kafka record.
//
// A version that is a poison row equals only a version that is a poison row for the same reason. This also handles a
// changed value that is not available in full, such as a partial JSON update. If the rule reads that column, the router
// rejects the final version, so the record counts as changed.
func (d *Detector) sameRecord(t *tableLayout, inserted, final []event.Cell) bool {
	a, b := &d.insertedRecord, &d.finalRecord
	defer a.Release()
	defer b.Release()

	return d.route(t, inserted, a) == d.route(t, final, b) &&
		a.Topic == b.Topic && a.Subject == b.Subject &&
		a.Partition == b.Partition && a.TimestampMillis == b.TimestampMillis &&
		sameBytes(a.Key, b.Key) && sameBytes(a.PartitionKey, b.PartitionKey) && sameBytes(a.Value, b.Value) &&
		slices.EqualFunc(a.Headers, b.Headers, func(x, y router.Header) bool {
			return x.Key == y.Key && sameBytes(x.Value, y.Value)
		})
}

// route fills rec with the record of a row. It returns the poison reason if the router rejects the row, and ""
// otherwise. Every row is routed with the same empty position, commit time and row number, so two records can differ
// only because of the rows' values.
func (d *Detector) route(t *tableLayout, cells []event.Cell, rec *router.Record) router.Reason {
	_, err := d.routes.Route(t.binding, cells, router.Meta{}, 0, rec)
	if poison, ok := errors.AsType[*router.Poison](err); ok {
		return poison.Reason
	}
	return ""
}

// sameBytes is like bytes.Equal, but distinguishes nil from empty, because Kafka distinguishes null from empty.
func sameBytes(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }
