package problem

// Code is the kind of a problem. It is a metric label, and names a section of the runbook.
type Code string

// The codes of a running relay. Each has a row in table.go.
const (
	OnlyCopy          Code = "only_copy"
	PoisonRow         Code = "poison_row"
	BinlogPurged      Code = "binlog_purged"
	ServerCopied      Code = "server_copied"
	Halted            Code = "halted"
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
	RowsUpdated       Code = "rows_updated"
	RowsPending       Code = "rows_pending"
	RowsFilled        Code = "rows_filled"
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
	Other             Code = "other_warning" // known only by its text
)

// Runbook returns the section of the manual for problems of this code.
func (c Code) Runbook() string { return "docs/runbook.md#" + string(c) }
