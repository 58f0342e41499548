package router

import (
	"fmt"

	"outbox-relay/internal/mysql/sqlname"
)

// Reason says why a row cannot become a record. The set is fixed, so it can be a metric label.
type Reason string

// The reasons of a [Poison].
const (
	// ReasonUnmatched: no rule of the table matches and the table's rows must not be ignored.
	ReasonUnmatched Reason = "unmatched"
	// ReasonMissingColumn: the row image lacks a column that the rule needs (binlog_row_image is not FULL).
	ReasonMissingColumn Reason = "missing_column"
	// ReasonRowTooLarge: the row exceeds limits.row, so some of its values may have been dropped.
	ReasonRowTooLarge Reason = "row_too_large"
	// ReasonUndecodable: the bytes of a column cannot be read as its type.
	ReasonUndecodable Reason = "undecodable"
	// ReasonNullTopic: the topic column is NULL.
	ReasonNullTopic Reason = "null_topic"
	// ReasonNullKey: the key column is NULL and the rule does not allow null keys.
	ReasonNullKey Reason = "null_key"
	// ReasonNullValue: the value column is NULL and the rule does not allow tombstones.
	ReasonNullValue Reason = "null_value"
	// ReasonNullInTemplate: a column is NULL in a template that has other text.
	ReasonNullInTemplate Reason = "null_in_template"
	// ReasonInvalidTopic: the name is not one that a broker accepts.
	ReasonInvalidTopic Reason = "invalid_topic"
	// ReasonInvalidFilter: the bytes of a column do not suit the filter, as 15 bytes do not make a UUID.
	ReasonInvalidFilter Reason = "invalid_filter"
	// ReasonInvalidHeaders: a spread column is not a JSON object, or one of its names cannot be a header.
	ReasonInvalidHeaders Reason = "invalid_headers"
	// ReasonInvalidAttribute: a required CloudEvents attribute is NULL or empty, or an attribute's text is invalid.
	ReasonInvalidAttribute Reason = "invalid_attribute"
	// ReasonInvalidData: the data of a structured CloudEvent is not what its content type says.
	ReasonInvalidData Reason = "invalid_data"
	// ReasonInvalidTimestamp: the timestamp column is NULL, not a date or before 1970.
	ReasonInvalidTimestamp Reason = "invalid_timestamp"
	// ReasonInvalidPartition: the partition column is NULL, negative or above 2147483647.
	ReasonInvalidPartition Reason = "invalid_partition"
	// ReasonInvalidJSON: a path is applied to a column that does not hold JSON.
	ReasonInvalidJSON Reason = "invalid_json"
	// ReasonInvalidSubject: the subject is NULL, empty or not a name that a registry accepts.
	ReasonInvalidSubject Reason = "invalid_subject"
	// ReasonSchemaMismatch: the value does not fit the schema of its subject. The rest of the record is complete.
	ReasonSchemaMismatch Reason = "schema_mismatch"
)

// Poison is the error for a row that can never be published as its rule asks. It shares no memory with the row, so it
// may be kept. Its message has no column value other than the id and an invalid topic name.
type Poison struct {
	Reason Reason
	// Detail is a message for the operator, without a final period.
	Detail string
	// Table is `schema.table`.
	Table string
	// Rule is the index of the rule in [Options.Rules], or -1 for [ReasonUnmatched].
	Rule int
	// Field is the part of the rule that failed, such as `key` or `headers[2]`. Empty for [ReasonUnmatched].
	Field string
	// Column is the column that failed, if any.
	Column string
	// ID is the text of the row's id column, or empty if it is unknown.
	ID string
	// Position is `<gtid>#<n>`, the value of [PositionHeader].
	Position string
	// Topic is the topic, if known. An invalid name is cut after 256 bytes.
	Topic string
	// Err is the cause, or nil if Detail says everything.
	Err error
	// Subject is set for [ReasonSchemaMismatch].
	Subject string
}

// Error returns one line for logs.
func (p *Poison) Error() string {
	where := "poison row in " + p.Table
	if p.ID != "" {
		where += fmt.Sprintf(", id %q", p.ID)
	}
	if p.Position != "" {
		where += ", position " + p.Position
	}
	if p.Field != "" {
		where += fmt.Sprintf(", rule %d %s", p.Rule, p.Field)
	}
	if p.Column != "" {
		where += ", column " + sqlname.Display(p.Column)
	}
	text := fmt.Sprintf("%s: %s: %s", where, p.Reason, p.Detail)
	if p.Err != nil {
		text += ": " + p.Err.Error()
	}
	return text
}

// Unwrap returns the cause.
func (p *Poison) Unwrap() error { return p.Err }
