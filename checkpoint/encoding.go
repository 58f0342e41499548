package checkpoint

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
)

// Version is the version that Marshal writes. Unmarshal also reads every earlier one. The previous release refuses a
// higher version, so raising it prevents a rollback and a rolling upgrade. New state goes into the envelope instead.
const Version = 8

// format distinguishes a checkpoint from other JSON.
const format = "outbox-relay checkpoint"

// envelope is the outer object. Checksum is the hexadecimal SHA-256 of Content
// in compact form, so that indentation does not matter.
type envelope struct {
	Format   string          `json:"format"`
	Version  int             `json:"version"`
	Checksum string          `json:"checksum"`
	Content  json.RawMessage `json:"checkpoint"`
	// The rest is outside Content, where a release ignores the keys that it does not know, so it needs no version.
	KafkaCluster string       `json:"kafka_cluster,omitempty"`
	Origin       string       `json:"origin,omitempty"`
	Retired      []string     `json:"retired_tables,omitempty"`
	RuleHistory  string       `json:"rule_history,omitempty"`
	Updated      rowlist.List `json:"updated_rows,omitempty"`
	Skipped      rowlist.List `json:"skipped_rows,omitempty"`

	LossRows map[string][]loss.Rows `json:"possible_loss_rows,omitempty"` // by the id of their loss

	Filled    rowlist.List   `json:"filled_rows,omitempty"`
	Incidents problem.Stored `json:"incidents,omitempty"`
	TopicIDs  string         `json:"topic_ids,omitempty"`

	EarlyDeletes loss.EarlyDeletes `json:"early_deletes,omitempty"`
	HighestIDs   HighestIDs        `json:"highest_ids,omitempty"`
	TopicOffsets string            `json:"topic_offsets,omitempty"`
	OpenCodes    []problem.Code    `json:"open_codes,omitempty"`
	Gaps         []Gap             `json:"gaps,omitempty"`
}

// content is the inner object. It must have the same fields as Checkpoint, because the two types are converted into
// each other. The fields that are tagged "-" are stored in the envelope instead.
type content struct {
	Name           string            `json:"name"`
	GTIDSet        *gtid.Set         `json:"gtid_set"`
	Begun          []Begun           `json:"begun,omitempty"`
	Skips          []Skip            `json:"skips,omitempty"`
	Snapshot       *Snapshot         `json:"snapshot,omitempty"`
	SourceUUID     string            `json:"source_uuid"`
	BinlogFile     string            `json:"binlog_file"`
	BinlogPosition uint64            `json:"binlog_position"`
	Last           *Last             `json:"last,omitempty"`
	Tables         []string          `json:"tables"`
	Columns        json.RawMessage   `json:"columns,omitempty"`
	Servers        json.RawMessage   `json:"servers,omitempty"`
	Marking        json.RawMessage   `json:"marking,omitempty"`
	Losses         loss.List         `json:"possible_losses,omitempty"`
	KafkaCluster   string            `json:"-"` // see envelope
	Audit          json.RawMessage   `json:"audit,omitempty"`
	Stalled        *Stalled          `json:"stalled,omitempty"`
	TopicSkips     []TopicSkip       `json:"topic_skips,omitempty"`
	Polling        bool              `json:"polling,omitempty"`
	Paused         time.Time         `json:"paused,omitzero"`
	FencingToken   uint64            `json:"fencing_token"`
	Instance       string            `json:"instance"`
	Time           time.Time         `json:"time"`
	Origin         string            `json:"-"`
	Retired        []string          `json:"-"`
	RuleHistory    string            `json:"-"`
	Updated        rowlist.List      `json:"-"`
	Skipped        rowlist.List      `json:"-"`
	Filled         rowlist.List      `json:"-"`
	Incidents      problem.Stored    `json:"-"`
	TopicIDs       string            `json:"-"`
	EarlyDeletes   loss.EarlyDeletes `json:"-"`
	HighestIDs     HighestIDs        `json:"-"`
	TopicOffsets   string            `json:"-"`
	OpenCodes      []problem.Code    `json:"-"`
	Gaps           []Gap             `json:"-"`
}

// Marshal encodes c as indented JSON for a store. Its error is an *Error with
// ErrInvalid. The caller owns the bytes.
func Marshal(c *Checkpoint) ([]byte, error) {
	invalid := func(detail string) error {
		return &Error{Op: "encoding checkpoint", Err: ErrInvalid, Detail: detail}
	}
	if c.Name == "" {
		return nil, invalid("it has no name")
	}
	if err := c.validate(); err != nil {
		return nil, invalid(err.Error())
	}

	in := toStored(c)
	in.Time, in.Paused = c.Time.UTC(), c.Paused.UTC()
	compact, err := json.Marshal(in)
	if err != nil {
		return nil, invalid(err.Error())
	}

	out, err := json.MarshalIndent(envelope{
		Format: format, Version: Version, Checksum: checksum(compact), Content: compact,
		KafkaCluster: c.KafkaCluster, Origin: c.Origin, Retired: c.Retired, RuleHistory: c.RuleHistory,
		LossRows: c.Losses.RowsByID(),
		Updated:  c.Updated, Skipped: c.Skipped,
		Filled: c.Filled, Incidents: c.Incidents, TopicIDs: c.TopicIDs, EarlyDeletes: c.EarlyDeletes,
		HighestIDs: c.HighestIDs, TopicOffsets: c.TopicOffsets, OpenCodes: c.OpenCodes, Gaps: c.Gaps,
	}, "", "  ")
	if err != nil {
		return nil, invalid(err.Error())
	}
	return append(out, '\n'), nil
}

// validate checks the contract of the fields.
func (c *Checkpoint) validate() error {
	if c.GTIDSet == nil {
		return errors.New("it has no GTID set")
	}
	for _, b := range c.Begun {
		if b.GTID == "" || b.Rows < 1 {
			return fmt.Errorf("it lists %d published rows of transaction %q", b.Rows, b.GTID)
		}
	}
	for _, s := range c.Skips {
		if s.Position == "" {
			return errors.New("it has a skip without a position")
		}
	}
	if c.Snapshot != nil && !c.Snapshot.valid() {
		return errors.New("its snapshot has an end and tables to read")
	}
	return c.validateStalls()
}

func checksum(compact []byte) string {
	sum := sha256.Sum256(compact)
	return hex.EncodeToString(sum[:])
}

const (
	hintForeign = "give each relay its own checkpoint, or restore this relay's previous name"
	hintVersion = "run the release of outbox-relay that wrote the checkpoint, or a newer one"
)

// Unmarshal decodes the output of Marshal for the relay called name. Its error is an *Error with ErrDamaged, ErrForeign
// or ErrVersion. The result shares no memory with data.
func Unmarshal(data []byte, name string) (*Checkpoint, error) {
	env, err := openEnvelope(data)
	if err != nil {
		return nil, err
	}

	var in storedContent
	decoder := json.NewDecoder(bytes.NewReader(env.Content))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&in); err != nil {
		return nil, damaged("%v", err)
	}
	c, err := in.checkpoint()
	if err != nil {
		return nil, damaged("%v", err)
	}
	if in.Name != name {
		return nil, refuse(ErrForeign, hintForeign, "it belongs to the relay %q, but this relay is named %q", in.Name, name)
	}

	for i, l := range c.Losses {
		c.Losses[i].Rows = env.LossRows[l.ID]
	}
	c.KafkaCluster = env.KafkaCluster
	c.Origin = env.Origin
	c.Retired = env.Retired
	c.RuleHistory = env.RuleHistory
	c.Updated, c.Skipped = env.Updated, env.Skipped
	c.Filled, c.Incidents, c.TopicIDs = env.Filled, env.Incidents, env.TopicIDs
	c.EarlyDeletes, c.HighestIDs = env.EarlyDeletes, env.HighestIDs
	c.TopicOffsets, c.OpenCodes, c.Gaps = env.TopicOffsets, env.OpenCodes, env.Gaps
	return c, nil
}

// openEnvelope checks everything around the content.
func openEnvelope(data []byte) (envelope, error) {
	var env envelope
	switch {
	case len(data) == 0:
		return env, damaged("it is empty")
	case len(bytes.Trim(data, "\x00")) == 0:
		return env, damaged("it contains only zero bytes, which can happen when the machine crashes")
	case data[0] != '{':
		return env, refuse(ErrForeign, hintForeign, "it is not a JSON object")
	}

	decoder := json.NewDecoder(bytes.NewReader(data))
	err := decoder.Decode(&env)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return env, damaged("it is cut off after %d bytes", len(data))
	case err != nil:
		return env, damaged("%v", err)
	case env.Format != format:
		return env, refuse(ErrForeign, hintForeign, "it is JSON, but not a checkpoint")
	case env.Version > Version:
		return env, refuse(ErrVersion, hintVersion, "it has version %d, but this relay supports only versions up to %d",
			env.Version, Version)
	case env.Version < 1:
		return env, damaged("it has version %d", env.Version)
	case len(bytes.TrimSpace(data[decoder.InputOffset():])) > 0:
		return env, damaged("something follows the checkpoint")
	}

	var compact bytes.Buffer
	if err := json.Compact(&compact, env.Content); err != nil {
		return env, damaged("it has no content")
	}
	if got := checksum(compact.Bytes()); got != env.Checksum {
		return env, damaged("its checksum does not match, so it was either edited or only partly written")
	}
	env.Content = compact.Bytes()
	return env, nil
}

func damaged(format string, args ...any) error {
	return refuse(ErrDamaged, "", format, args...).Advise(problem.RepublishStep("restore it from a backup, or "))
}

func refuse(reason error, hint, format string, args ...any) *Error {
	return &Error{Op: "reading checkpoint", Err: reason, Steps: problem.Hint(hint), Detail: fmt.Sprintf(format, args...)}
}
