package kafkastore

import (
	"context"
	"errors"
	"fmt"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/problem"
)

var (
	errMissing = errors.New("the topic does not exist")
	errStale   = errors.New("the topic exists but is not in the broker's metadata yet")
	// errAppeared is transient, so that a starting relay loads again.
	errAppeared = errors.New("the topic was reported missing but contains a checkpoint, which must be loaded first")
)

// unfit reports a topic that an operator must change.
func unfit(detail string, steps ...problem.Step) error {
	return (&checkpoint.Error{Err: checkpoint.ErrUnfit, Detail: detail}).Advise(steps...)
}

func lost(detail string, steps ...problem.Step) error {
	return (&checkpoint.Error{Err: checkpoint.ErrLost, Detail: detail}).Advise(steps...)
}

func otherCluster(before, now string) error {
	return lost(fmt.Sprintf("it is in Kafka cluster %q, but the address now leads to cluster %q", before, now),
		problem.Do("point kafka.brokers at the original cluster"),
		problem.RepublishStep("to move to the new cluster instead, stop the relay and, before starting it again, "))
}

func truncated(o *Options, start int64) error {
	return lost(fmt.Sprintf("the topic starts at offset %d, so records were deleted, probably by retention", start),
		problem.Run(problem.Fix, "enable compaction for the topic with", o.commands().AlterTopic(o.Topic, compacted)),
		problem.RepublishStep("then stop the relay and "))
}

// transient reports whether repeating a request soon may succeed.
func transient(err error) bool {
	if _, final := errors.AsType[*checkpoint.Error](err); final || errors.Is(err, errMissing) {
		return false
	}
	code, fromBroker := errors.AsType[sarama.KError](err)
	switch code {
	case sarama.ErrUnknownTopicOrPartition, sarama.ErrLeaderNotAvailable, sarama.ErrNotLeaderForPartition,
		sarama.ErrRequestTimedOut, sarama.ErrBrokerNotAvailable, sarama.ErrReplicaNotAvailable,
		sarama.ErrNetworkException, sarama.ErrNotController, sarama.ErrKafkaStorageError, sarama.ErrFencedLeaderEpoch,
		sarama.ErrUnknownLeaderEpoch, sarama.ErrOffsetNotAvailable, sarama.ErrThrottlingQuotaExceeded,
		sarama.ErrUnknown, sarama.ErrNotEnoughReplicas, sarama.ErrNotEnoughReplicasAfterAppend,
		sarama.ErrConsumerCoordinatorNotAvailable, sarama.ErrOffsetsLoadInProgress:
		return true
	}
	return !fromBroker
}

// failed returns the error for the store's caller, with a hint for the operator.
func failed(ctx context.Context, op string, o *Options, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if known, ok := errors.AsType[*checkpoint.Error](err); ok {
		known.Op, known.Path = op, o.path()
		return known
	}
	e := &checkpoint.Error{Op: op, Path: o.path(), Err: err}
	switch {
	case errors.Is(err, errMissing):
		e.Err = checkpoint.ErrNotFound
		return e
	case errors.Is(err, txn.ErrFenced):
		e.Err, e.Detail = checkpoint.ErrFenced, err.Error()
		return e
	}
	var code sarama.KError
	e.Passing = true // ACLs and passwords can be corrected while the relay waits
	if !errors.As(err, &code) {
		return e
	}
	switch code {
	case sarama.ErrTopicAuthorizationFailed:
		_ = e.Advise(problem.Run(problem.Fix, "grant the relay's user access to the topic with",
			o.commands().Allow(admin.CheckpointTopic(o.Topic))), admin.FindMissing)
	case sarama.ErrTransactionalIDAuthorizationFailed:
		_ = e.Advise(problem.Run(problem.Fix, "grant the relay's user access to the transactional.id "+o.Name+" with",
			o.commands().Allow(admin.Transactions(o.Name))), admin.FindMissing)
	case sarama.ErrMessageSizeTooLarge, sarama.ErrMessageSetSizeTooLarge:
		_ = e.Advise(problem.Run(problem.Fix,
			"the checkpoint is too large for the topic, so raise the topic's max.message.bytes with",
			o.commands().AlterTopic(o.Topic, "max.message.bytes=8388608")))
	case sarama.ErrUnsupportedCompressionType, sarama.ErrUnsupportedForMessageFormat, sarama.ErrInvalidMessage,
		sarama.ErrInvalidRecord:
		if o.codec != sarama.CompressionNone {
			e.Steps = problem.Hint(fmt.Sprintf("if the cluster does not support %s, set kafka.compression to none", o.codec))
		}
	case sarama.ErrNotEnoughReplicas, sarama.ErrNotEnoughReplicasAfterAppend:
		e.Steps = problem.Hint("start the brokers that hold the topic's replicas, or lower the topic's min.insync.replicas")
	case sarama.ErrLeaderNotAvailable:
		e.Steps = problem.Hint("start the brokers that hold the partition's replicas")
	case sarama.ErrConsumerCoordinatorNotAvailable:
		e.Steps = problem.Hint(
			"start any brokers that are down; on a cluster with fewer than three brokers, Kafka cannot create its " +
				"transaction log by default, so lower the brokers' transaction.state.log.replication.factor and " +
				"transaction.state.log.min.isr (to 1 for a single broker), and restart the brokers")
	case sarama.ErrInvalidTransactionTimeout:
		e.Steps = problem.Hint("lower kafka.transaction_timeout, or raise the brokers' transaction.max.timeout.ms")
	}
	return e
}
