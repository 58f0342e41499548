// Package rowdiff finds the UPDATEs of outbox rows that stand for an event. DESIGN.md has the rules.
package rowdiff

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// maxCachedTables bounds the cache of tables.
const maxCachedTables = 2000

// Options describe the rules, in the router's order. The zero value suits rules without after_publish and on_update.
type Options struct {
	Rules  outbox.Rules
	Silent map[int]bool // the rules with on_update: ignore
}

// Silences reports whether a table has rules, and all of them ignore updates.
func (o *Options) Silences(table router.TableName, foldCase bool) bool {
	silent := false
	for i := range o.Rules {
		if o.Rules[i:i+1].LeavesOut(binlog.TableName(table), foldCase) {
			continue
		}
		if !o.Silent[i] {
			return false
		}
		silent = true
	}
	return silent
}

// Detector classifies updates. It and its watches belong to the goroutine that uses the router.
type Detector struct {
	// OnEarlyDelete, if set, is called now and then for a table in which someone deletes rows that may be unpublished.
	OnEarlyDelete func(table string, at time.Time)

	options Options
	routes  *router.Router
	report  func(gtid.GTID, []rowlist.Entry)
	tables  map[*event.Table]*tableLayout

	insertedRecord, finalRecord router.Record
}

// New returns a Detector that calls report for each committed transaction with findings.
func New(o Options, routes *router.Router, report func(gtid.GTID, []rowlist.Entry)) *Detector {
	return &Detector{options: o, routes: routes, report: report, tables: map[*event.Table]*tableLayout{}}
}

// Watch implements binlog.Options.WatchUpdates.
func (d *Detector) Watch() binlog.UpdateWatch { return &transactionWatch{detector: d} }

// layoutOf returns nil for a table whose columns do not fit the rules.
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
		policy, _ := d.options.Rules.PolicyOf(binlog.TableName(name), t.FoldCase)
		known = newTableLayout(t, binding, policy)
		known.ignoresUpdates = d.options.Silences(name, t.FoldCase)
	}
	d.tables[t] = known
	return known
}

// reportsUpdatesOf reports whether the rules may publish a row, and ask to be warned of its updates.
func (d *Detector) reportsUpdatesOf(t *tableLayout, cells []event.Cell) bool {
	defer d.finalRecord.Release()
	outcome, _ := d.routes.Route(t.binding, cells, router.Meta{}, 0, &d.finalRecord)
	return outcome != router.Ignored && !d.options.Silent[int(d.finalRecord.Rule)]
}

// sameRecord reports whether two versions of a row are published alike. A changed value that the binlog does not have
// whole makes the row poison if the rule needs it, which is a difference too.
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

// route fills rec, and returns why the row is poison, or "".
func (d *Detector) route(t *tableLayout, cells []event.Cell, rec *router.Record) router.Reason {
	_, err := d.routes.Route(t.binding, cells, router.Meta{}, 0, rec)
	if poison, ok := errors.AsType[*router.Poison](err); ok {
		return poison.Reason
	}
	return ""
}

func sameBytes(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }
