package binlog

import (
	"context"
	"encoding/json"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
)

// TransactionReader returns committed transactions in order. *Reader implements it, and tests script it.
type TransactionReader interface {
	// Next blocks until there is a transaction. It is called again after a retryable *SourceError.
	Next(ctx context.Context) (*Transaction, error)
	Status() Status
	Source() (server *Server, file string, position uint64)
	// Columns returns the column layouts that a source needs to start at position, or nil. Safe for concurrent use.
	Columns(position *gtid.Set) (json.RawMessage, error)
	// Servers returns the facts about individual servers that a checkpoint at position keeps, or nil. Safe for concurrent
	// use.
	Servers(position *gtid.Set) (json.RawMessage, error)
	// Updates returns the number of UPDATE events and schema changes of watched tables so far.
	Updates() uint64
	Close() error
}

// Hooks are the options that come from the user of a Reader, such as a session of the relay, and not from the
// configuration: what that user remembers of earlier reads, and how the Reader reports to it.
type Hooks struct {
	// Columns is the result of an earlier Reader's Columns for Options.Start, or nil.
	Columns json.RawMessage
	// Servers is the result of an earlier Reader's Servers for Options.Start, or nil.
	Servers json.RawMessage
	// Place holds an earlier Reader's binlog coordinates, or is zero. It helps to find and verify the start.
	Place Place
	// Gap is the number of purged transactions that were skipped to reach the start. The gap metric shows it until the
	// position is first compared with a server.
	Gap uint64

	// OtherOutboxes are outbox tables, or patterns, besides the watched ones. Their rows are skipped, and they
	// affect only Transaction.Alone. The list may repeat watched tables.
	OtherOutboxes []catalog.TableName
	// Retired are unwatched tables whose inserts are reported.
	Retired []RetiredTable
	// CatchUps list the transactions that are read again for a single table. An entry for an unwatched table is ignored.
	CatchUps []CatchUp

	// RenamedTo, if not nil, returns the current name of a table, which is its argument unless the table was renamed. The
	// columns of a table that is gone are looked up under that name. A view under the old name counts as a missing table.
	RenamedTo func(catalog.TableName) catalog.TableName
	// SchemaChanged, if not nil, is called for each DDL statement on any table, before Next returns its transaction. It
	// must not block. Options.Tables may then be empty.
	SchemaChanged func(SchemaChange)
	// WatchUpdates, if not nil, is called for each transaction that updates or deletes rows of a watched table.
	WatchUpdates func() UpdateWatch
	// Lost, if not nil, is called when the Reader may have skipped rows, before Next returns anything later. It must not
	// block. It is unrelated to Transaction.Lost, which is about transactions that were read.
	Lost func(loss.Loss)
	// BeforeWait, if not nil, is called before each wait for the server, so that the caller can flush its batch.
	BeforeWait func()
	// Allowed, if not nil, is called before each dump is requested. While it returns false, Next waits and calls it
	// again. A new dump ends any older one of the same name, so only the active relay may request one. It must not block.
	Allowed func() bool
	// ReserveSpool, if not nil, is told each new size of the open transactions on disk. If it refuses a larger one, the
	// Reader disconnects, and reads the transaction again once Allowed returns true. It must not block.
	ReserveSpool func(size int64) bool
}
