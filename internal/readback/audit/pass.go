package audit

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/pace"
	"outbox-relay/internal/table/rulehistory"
)

// A pass is one round of the audit: it checks the rows that were committed since the previous pass began. The Auditor
// calls runPass in a loop. The order of the steps prevents false alarms: a pass chooses its end (its "target"), reads
// the new rows from the tables, waits until the relay has published them, reads their INSERTs from the binlog, and only
// then looks for their records in Kafka. The progress advances last, so a failed pass is repeated.
//
// A pass can advance despite two kinds of failures: a table that cannot be read is left to a later pass
// (failing_tables.go), and a row that cannot be checked is reported as unknown (unchecked_rows.go).

// pass has the working data of one pass, and only one goroutine uses it. Data that outlives the pass is in the embedded
// Auditor, whose lock the pass must take (withLock) for the fields that Auditor.mu guards.
type pass struct {
	*Auditor
	insertPairing

	previous     state              // the progress at the start of this pass
	reader       *outboxread.Reader // lists and reads the tables; reader.Binlog is nil in poll mode
	conn         *mysqlconn.Conn
	scanConn     outboxread.ConnCache // the second connection, on which the rows are read
	window       *verify.Window       // compares the rows with Kafka, preferring a row's INSERT if it has both
	removedRules rulehistory.Rules    // rules removed since the last pass, whose tables are audited one last time
	pacer        pace.Pacer           // lets the pass yield to publishing; the pass's context carries it too
	walks        []*tableWalk         // one for each table that has a walk column and can be read
	coverage     []status.AuditTable  // one for each of reader.Tables, in the same order
	sample       *sample              // the rows of which only the keys are read; nil if all rows are read in full

	readFromStart  map[string]bool                 // polled tables that are new or reuse ids, so all their rows are read
	excludedTables map[catalog.TableName]bool      // tables that this pass cannot read, and leaves to a later pass
	resumedTables  map[catalog.TableName]bool      // tables that earlier passes excluded, and that this pass reads
	overflowRanges map[catalog.TableName][]idRange // the parsed cursor.Overflow of each table

	// The next fields describe the target. findCurrentEnds sets them to the present. If the pass is catching up,
	// chooseTarget then replaces began, through, position and executed with the values of the earlier target.
	isCatchingUp   bool            // the pass ends at a stored, earlier target instead of the present
	tablesListedAt time.Time       // just before the tables were listed
	began          time.Time       // when the ends of the binlog and the tables were read
	through        time.Time       // the next value of state.Through
	position       *gtid.Set       // where this pass ends in the binlog; nil in poll mode
	columns        json.RawMessage // the tables' column layouts at position
	// executed is the server's GTID set, like position, but it is read after the ends of the tables instead of before
	// them. The pass reads the binlog up to position, but waits for the relay up to executed. Once awaitRelayCaughtUp has
	// returned, executed contains the transaction of every row that was read.
	executed *gtid.Set
	// binlogIncomplete is set if part of the binlog could not be read. The pass may then have missed INSERTs and UPDATEs,
	// and cannot tell which rows the relay skipped there.
	binlogIncomplete bool
	// sawColumnMismatch is set if a row's columns did not fit the rules.
	sawColumnMismatch bool

	skipped      map[rowID]bool       // the ids of the skipped rows; readBinlog adds those of Auditor.skips
	schemaErrors map[rowID]error      // rows whose schema cannot be loaded; the pass fails unless they were skipped
	failed       map[string][]idRange // polled rows that are marked as failed and whose record cannot be built, by table
	unchecked    uncheckedRows        // the rows that will be reported as unknown
}

// runPass runs one pass. tailCtx must outlive the pass, because the binlog reader (the tail) and the Kafka connections
// stay open for the next pass.
func (a *Auditor) runPass(tailCtx context.Context) (err error) {
	ctx, cancel := context.WithCancel(tailCtx) // cancel closes the other MySQL connections of this pass
	defer cancel()
	p := &pass{
		Auditor: a, skipped: map[rowID]bool{}, schemaErrors: map[rowID]error{},
		failed:    map[string][]idRange{},
		idColumns: map[string][]string{}, idColumnsChanged: map[string]bool{},
	}
	ctx = pace.NewContext(ctx, &p.pacer)
	a.withLock(func() { p.previous = a.state })
	p.removedRules = p.findRemovedRules()
	if len(p.removedRules) > 0 {
		defer a.closeTail() // the next pass must not read the tables of the removed rules
	}

	a.enterStage(stageConnectMySQL)
	if err := p.connect(ctx); err != nil {
		return err
	}

	// The first pass needs no Kafka, because it only stores the current ends as the starting point.
	a.enterStage(stageInit)
	if p.previous.Through.IsZero() {
		if err := p.findCurrentEnds(ctx); err != nil {
			return err
		}
		p.commitProgress(&passResult{})
		return nil
	}
	if err := p.initNewTables(ctx); err != nil {
		return err
	}
	p.storeColumns(ctx)

	// Read the end offsets of the topics before choosing the rows. A row that is not visible yet cannot have a record
	// before these offsets, so the next pass can start reading Kafka there.
	a.enterStage(stageConnectKafka)
	if err := a.kafka.open(tailCtx, a.opts.OpenKafka); err != nil {
		return err
	}
	verifier := a.opts.NewVerifier(p.reader, a.kafka.cluster)
	nextStartOffsets, err := verifier.EndOffsets(ctx, a.topics)
	if err != nil {
		return err
	}

	// Choose the end of the pass, and prepare the comparison.
	a.enterStage(stageRead)
	if err := p.chooseTarget(ctx); err != nil {
		return err
	}
	p.paceReading()
	// A record's position header identifies its row, unless the mode, the table's name or its primary key has changed.
	positionsChanged := p.previous.ModeSwitched ||
		slices.ContainsFunc(p.walks, func(w *tableWalk) bool { return w.renamed || w.primaryKeyChanged() })
	p.window = verifier.NewWindow(ctx, positionsChanged, p.relevantRuleHistory())
	defer p.window.Close()
	// The topics of the last pass are only a hint, which lets the Window fetch their settings together.
	p.window.ModeSwitched, p.window.ExpectedTopics = p.previous.ModeSwitched, a.topics
	p.prepareResumedTables()
	p.loadOverflowRanges()
	p.sample = p.newSample(verifier.TempDir)
	defer p.sample.close()
	defer p.scanConn.Close()

	// Read the tables, wait until the relay has published their rows, and then read the binlog. A large pass also waits
	// before it reads the tables. reloadRenames fails the pass if a newly known rename may explain a column mismatch.
	for _, step := range []func(context.Context) error{p.awaitLargeBacklog, p.readTables, p.awaitRelay} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := p.reloadRenames(ctx); err != nil {
		return err
	}
	verifier.Rows.Renames = p.reader.Renames
	if err := p.readBinlog(tailCtx); err != nil {
		return err
	}
	// If only the keys of some rows were read, read in full those for which the binlog had no INSERT.
	if err := p.completeSample(ctx); err != nil {
		return err
	}
	p.scanConn.Close() // it would be idle for the rest of the delay

	// The binlog has now shown which rows the relay skipped. Any other row must have a schema.
	for id, err := range p.schemaErrors {
		if !p.skipped[id] {
			// The row may have been skipped, with its INSERT after this target. Make the retry end later.
			p.withLock(p.dropReachedTargets)
			return err
		}
	}

	// The relay has published the rows, so their records are before the current end offsets. A pass that is catching up
	// limits its search by time instead.
	var ends verify.Offsets
	if !p.isCatchingUp {
		if ends, err = verifier.EndOffsets(ctx, p.window.Topics()); err != nil {
			return err
		}
	}

	// Wait for audit.delay, because a row counts as delivered only if Kafka still has its record after that time.
	a.enterStage(stageCompare)
	if err := p.awaitDelay(ctx); err != nil {
		return err
	}
	p.paceComparison()
	if err := p.findLateRows(ctx); err != nil {
		return err
	}

	result, err := p.compareAndRepair(ctx, ends)
	if err != nil {
		return err
	}
	if result.missing > 0 { // reconnect, in case the brokers' addresses now lead to another cluster
		a.kafka.close()
	}

	// Remember where the next pass starts to read Kafka. After a pass that is catching up, nextStartOffsets are too late:
	// the rows between its target and the present have records before those offsets.
	a.topics = p.window.Topics()
	if p.isCatchingUp || len(a.startOffsets) > maxTopics {
		clear(a.startOffsets)
	}
	if !p.isCatchingUp {
		maps.Copy(a.startOffsets, nextStartOffsets)
	}
	p.commitProgress(result)
	return nil
}
