package problem

// This file lists the problem codes. To add a code, also add a row to table.go and a section to docs/runbook.md.

// Code is the kind of a problem. It is used as a metric label, and as the heading of a section in the runbook.
type Code string

// These are the codes that a running relay reports. The runbook explains each code, and table.go has its properties.
const (
	OnlyCopy          Code = "only_copy"     // held rows exist only in this process, because MySQL has purged their binlog
	PoisonRow         Code = "poison_row"    // halted at a poison row
	BinlogPurged      Code = "binlog_purged" // halted because unread binlogs are gone
	ServerCopied      Code = "server_copied" // halted because the server appears to be a copy of the original
	Halted            Code = "halted"        // halted for any other reason
	SourceFailed      Code = "source_failed"
	Paused            Code = "paused"
	MySQLUnavailable  Code = "mysql_unavailable"
	SourceStale       Code = "source_stale"
	KafkaUnavailable  Code = "kafka_unavailable"
	TopicStalled      Code = "topic_stalled"
	PublishingStuck   Code = "publishing_stuck"
	CheckpointFailing Code = "checkpoint_failing"
	StandbyUnfit      Code = "standby_unfit"
	TableRenamed      Code = "table_renamed"
	TableFailing      Code = "table_failing"
	PurgeNear         Code = "purge_near"
	PossibleLoss      Code = "possible_loss"
	DeadLetters       Code = "dead_letters"
	RowsSkipped       Code = "rows_skipped"
	RowsUpdated       Code = "rows_updated" // an event was written with an UPDATE, which is not published
	RowsPending       Code = "rows_pending" // leftover rows
	RowsFilled        Code = "rows_filled"  // a later transaction changed a new row, so Kafka may have a placeholder
	ServerRestored    Code = "server_restored"
	CheckpointLost    Code = "checkpoint_lost"
	AuditUnknown      Code = "audit_unknown"
	AuditFailing      Code = "audit_failing"
	MarkingFailing    Code = "marking_failing"
	RetentionFailing  Code = "retention_failing"
	ReloadFailed      Code = "reload_failed"
	SourceWarning     Code = "source_warning"
	KafkaWarning      Code = "kafka_warning"
	RuleWarning       Code = "rule_warning"
	StdoutOnly        Code = "stdout_only"
)

// Runbook returns the path and the anchor of the runbook's section for this code.
func (c Code) Runbook() string { return "docs/runbook.md#" + string(c) }
