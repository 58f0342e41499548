package publisher

import "slices"

// Observer follows the records that have a [router.Record.Trace]. Its calls never overlap and must not block.
type Observer interface {
	// Appended receives a record that a broker has acknowledged.
	Appended(Appended)
	// Delivered is called when consumers can read the records appended so far. It is not called for an aborted
	// transaction.
	Delivered()
}

// Appended says where a record is in the log.
type Appended struct {
	Trace     string
	Topic     string
	Partition int32
	Offset    int64  // negative if the broker reported none
	Poison    string // the reason if the record is a dead letter
}

// tracedEntry is a record with a trace. Encoding collects them, so that the response need not read the other records.
type tracedEntry struct {
	entry entry
	index int64 // in its batch
}

// observe reports acknowledged batches to Options.Observer. They have left their partitions, so it reads them without
// Publisher.mu.
func (p *Publisher) observe(acked []*batch, r *request) {
	p.ackMu.Lock()
	defer p.ackMu.Unlock()
	for _, b := range acked {
		if len(b.traced) == 0 {
			continue
		}
		part := r.parts[slices.Index(r.batches, b)]
		for _, t := range b.traced {
			offset := b.offset
			if offset >= 0 {
				offset += t.index
			}
			_, trace := t.entry.optional()
			p.opts.Observer.Appended(Appended{
				Trace: string(trace), Topic: part.topic.name, Partition: part.index, Offset: offset,
				Poison: string(t.entry.header("dead-letter-reason")),
			})
		}
	}
	if p.txn == nil {
		p.opts.Observer.Delivered()
	}
}

// observeCommit reports a commit. Until Commit returns, no record of the next transaction is sent.
func (p *Publisher) observeCommit() {
	if p.opts.Observer != nil {
		p.ackMu.Lock()
		defer p.ackMu.Unlock()
		p.opts.Observer.Delivered()
	}
}
