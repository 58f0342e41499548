// Package status defines the body of /status, and derives from it what the terminal, the page, the gauges and the log
// show. The relay fills in a [Status], and everything else only reads it.
package status

import (
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
)

// Halt describes a halt in /status.
type Halt struct {
	Reason       string    `json:"reason"`
	PoisonReason string    `json:"poison_reason,omitempty"`
	Message      string    `json:"message"` // what happened, and where
	Since        time.Time `json:"since"`
	GTID         string    `json:"gtid,omitempty"` // empty if the row was read from its table
	Table        string    `json:"table,omitempty"`
	ID           string    `json:"id,omitempty"` // the row's id, and not a problem's; may be empty
	Topic        string    `json:"topic,omitempty"`
	Remedy       string    `json:"remedy,omitempty"`   // how to continue without dropping anything
	Retrying     bool      `json:"retrying"`           // the halt clears by itself once the cause is gone
	Position     string    `json:"position,omitempty"` // the argument of Relay.Skip, if the halt can be skipped
	Command      string    `json:"command,omitempty"`  // the command that ends the halt
	Effect       string    `json:"effect,omitempty"`   // what Command does
	// Loss is the reason of the possible loss that Command records, or empty.
	Loss string `json:"possible_loss,omitempty"`
}

// Role is what an instance does.
type Role string

const (
	RoleStandby Role = "standby"
	RoleActive  Role = "active"
)

// Stall describes the topics whose rows are waiting.
type Stall struct {
	Topics []StalledTopic `json:"topics"` // sorted so that the longest wait is first
	// OthersFlow reports whether the other topics are being published. If they are not, Blocked has the reason.
	OthersFlow bool   `json:"others_flow"`
	Blocked    string `json:"blocked,omitempty"`
	// MarkingWaits reports whether after_publish waits for the stall to end, even for the rows of other topics.
	MarkingWaits bool `json:"marking_waits,omitempty"`
	// RoomBytes is how much more the spool can take before the other topics stop. It is nil if the topics cannot be
	// isolated, and in poll mode.
	RoomBytes *int64 `json:"room_bytes,omitempty"`
	// HeadroomSeconds is how long the source will keep the binlog of the waiting rows, or nil if that is unknown.
	HeadroomSeconds *float64 `json:"binlog_headroom_seconds,omitempty"`
}

// StalledTopic is a topic whose rows are waiting.
type StalledTopic struct {
	Topic         string  `json:"topic"`
	Partitions    []int32 `json:"partitions,omitempty"` // the stalled partitions; empty if all are stalled
	Rows          int     `json:"rows"`                 // the rows that have been read and are waiting
	OldestSeconds float64 `json:"oldest_seconds"`
	// Recovered is set if the stall has ended, and the waiting rows are still being published.
	Recovered bool `json:"recovered,omitempty"`
	// SkipCommand is the command that discards the waiting rows. It is empty if they cannot be skipped, or if a broker and
	// not the topic is the cause.
	SkipCommand string `json:"skip_command,omitempty"`
}

// Status is the state of a relay. It is the body of /status, and /readyz and the gauges are derived from it.
type Status struct {
	Name     string `json:"name"`
	Instance string `json:"instance"`
	Role     Role   `json:"role"`
	Ready    bool   `json:"ready"`
	// Version is the running program's version. The HTTP server fills it in.
	Version string `json:"version,omitempty"`
	// Problems has everything that needs an operator, each cause once. It is nil, and not empty, while none is known
	// but Checking is not empty.
	Problems []problem.Problem `json:"problems"`
	// Checking has the codes of the problems that the relay is still checking for, which Problems may therefore omit.
	Checking []problem.Code `json:"checking,omitempty"`

	Cause      Cause      `json:"cause,omitempty"`  // the kind of Reason
	Reason     string     `json:"reason,omitempty"` // why it is not ready, a sentence
	StartedAt  time.Time  `json:"started_at"`
	LagSeconds float64    `json:"lag_seconds"`
	CaughtUp   bool       `json:"caught_up"`
	Snapshot   *Snapshot  `json:"snapshot,omitempty"` // nil unless a snapshot is being read
	Source     Source     `json:"source"`
	Sink       Sink       `json:"sink"`
	Checkpoint Checkpoint `json:"checkpoint"`
	Halted     string     `json:"halted,omitempty"`
	HaltReason string     `json:"halt_reason,omitempty"`
	LastError  string     `json:"last_error,omitempty"` // the most serious current or recent error
	// PurgeNear warns that the source may soon purge binlogs that a restart needs, and says what to do. It does not
	// affect readiness.
	PurgeNear   string    `json:"purge_near,omitempty"`
	LeaseHeld   bool      `json:"lease_held"`
	LeaseErr    string    `json:"lease_error,omitempty"`
	LastAckedAt time.Time `json:"last_acknowledged_at,omitzero"`
	PausedSince time.Time `json:"paused_since,omitzero"` // zero unless paused

	// LeaseExpiredAt is set while Role is active but the lease is not held, if a standby could have taken over since.
	LeaseExpiredAt time.Time `json:"lease_expired_at,omitzero"`

	// Halt has the parts of Halted as fields.
	Halt *Halt `json:"halt,omitempty"`
	// Warnings repeats some of the problems as text; see problem.Warnings.
	Warnings []string `json:"warnings,omitempty"`
	// PossibleLosses has the details of those Problems that are possible losses.
	PossibleLosses []PossibleLoss `json:"possible_losses,omitempty"`
	// UpdatedRows has the details of those Problems that are about updated rows.
	UpdatedRows []UpdatedRows `json:"updated_rows,omitempty"`
	// Audit is nil unless the relay is active and audits.
	Audit *Audit `json:"audit,omitempty"`
	// Stall describes the topics whose rows are waiting; nil if there are none.
	Stall *Stall `json:"stall,omitempty"`
	// ReloadError is why the last reload failed. The program that reloads the relay sets it.
	ReloadError string `json:"reload_error,omitempty"`
	// Misconfigured says that a standby could not publish even with all servers up.
	Misconfigured bool `json:"misconfigured,omitempty"`
	// Entry is the name of the relay's entry in sources, or empty. The program that runs the relay sets it.
	Entry string `json:"entry,omitempty"`
	// Tables are the tables and patterns that the rules name.
	Tables []string `json:"tables,omitempty"`
	// Cleanup says what deleting waits for, and which binlog file it reads.
	Cleanup cleanup.Status `json:"cleanup,omitzero"`
	// RowProblems is the set of the series of outbox_relay_row_problems.
	RowProblems map[RowProblem]bool `json:"-"`
}

// RowProblem has the labels of an alert about rows. The counters have the same reasons, but they outlast a problem, and
// a restart resets them.
type RowProblem struct {
	Code          problem.Code
	Reason, Table string
}

// Overview is the body of /status for a process with several relays.
type Overview struct {
	Name    string   `json:"name"`
	Ready   bool     `json:"ready"` // whether all sources are ready
	Sources []Status `json:"sources"`
}

// Source is the state of the replication connection.
type Source struct {
	Connected  bool      `json:"connected"`
	Searching  bool      `json:"searching,omitempty"` // the server looks for the position in its binlogs
	Address    string    `json:"address,omitempty"`
	ServerUUID string    `json:"server_uuid,omitempty"`
	Since      time.Time `json:"since,omitzero"`
	LastError  string    `json:"last_error,omitempty"`
	// ReplicaDelaySeconds is how far the server lags behind its own source. It counts as lag.
	ReplicaDelaySeconds float64 `json:"replica_delay_seconds,omitempty"`
	// Mode is "poll" if the tables are polled, and empty if the binlog is read.
	Mode string `json:"mode,omitempty"`
}

// Snapshot is the progress of a snapshot.
type Snapshot struct {
	Table      string    `json:"table"`                    // the table that is being read
	TablesLeft int       `json:"tables_left"`              // including that table
	Rows       int64     `json:"rows"`                     // read so far, from all tables
	Remaining  int64     `json:"rows_remaining_estimated"` // -1 until the source has been asked
	Rate       float64   `json:"rows_per_second"`
	StartedAt  time.Time `json:"started_at"`
	// These are set while the table is searched for the rows that snapshot.where selects, or for their order.
	Examined      int64   `json:"rows_examined,omitempty"`
	ToExamine     int64   `json:"rows_to_examine_estimated,omitempty"`
	SearchSeconds float64 `json:"search_seconds_left_estimated,omitempty"`
}

// Sink is the state of publishing.
type Sink struct {
	InFlightRecords      int      `json:"in_flight_records"`
	InFlightBytes        int64    `json:"in_flight_bytes"`
	InFlightTransactions int      `json:"in_flight_transactions"`
	OldestSeconds        float64  `json:"oldest_seconds"`
	ParkedKeys           int      `json:"parked_keys"` // see sink.Stats.ParkedKeys
	Connected            []string `json:"connected,omitempty"`
	Stalled              []string `json:"stalled,omitempty"`
	LastError            string   `json:"last_error,omitempty"`
	Type                 string   `json:"type,omitempty"`    // kafka or stdout
	Brokers              []string `json:"brokers,omitempty"` // as configured in kafka.brokers
}

// Checkpoint is the stored position.
type Checkpoint struct {
	GTIDSet    string    `json:"gtid_set"`
	BinlogFile string    `json:"binlog_file,omitempty"`
	Position   uint64    `json:"binlog_position,omitempty"`
	SavedAt    time.Time `json:"saved_at,omitzero"`
	Error      string    `json:"error,omitempty"`
	// Location is the absolute path, the table or the topic. The program that runs the relay sets it.
	Location string `json:"location,omitempty"`
	// LastSavedBy and LastSavedAt are what a standby has read from the MySQL checkpoint store at its last heartbeat.
	LastSavedBy string    `json:"last_saved_by,omitempty"`
	LastSavedAt time.Time `json:"last_saved_at,omitzero"`
}
