package shop

import (
	"os"
	"syscall"
)

// Fault makes a process misbehave for a scenario. The zero value is a healthy process.
type Fault string

// The first group kills the process at that moment.
const (
	BeforeCommit Fault = "before-commit" // the order is written but not committed
	BeforeReply  Fault = "before-reply"  // the order is committed and the client is waiting
	BeforeOffset Fault = "before-offset" // an effect is committed but not its offset
	AfterLease   Fault = "after-lease"   // a queued command or an outbox row is claimed
	HalfWay      Fault = "half-way"      // between two writes, or between the phases of a commit

	Hang           Fault = "hang"               // the provider charges and never responds
	RefuseRefunds  Fault = "refuse-refunds"     // the provider refuses every refund
	BrokenHandler  Fault = "broken-handler"     // shipping cannot print labels
	BrokenQueue    Fault = "broken-queue"       // each queued command fails after its writes
	BrokenReport   Fault = "broken-report"      // the report cannot count charges, and retries after an hour
	RefuseReceipts Fault = "refuse-receipts"    // payment rejects SendReceipt
	OneCallAtATime Fault = "one-call-at-a-time" // payment's bulkhead has one slot and no queue
	OneCallAnHour  Fault = "one-call-an-hour"   // payment's rate limit
	ShortLockWait  Fault = "short-lock-wait"    // lock waits time out after 1 s instead of 50 s
)

func (s *service) crashAt(moment Fault) {
	if s.Fault == moment {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {} // the signal may take a moment
	}
}
