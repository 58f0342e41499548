// Package mysqlstore keeps checkpoints in a table on a MySQL or MariaDB server, which may be the source.
//
// A save is one UPDATE that an older fencing token does not match, so a former active instance cannot overwrite its
// successor's checkpoint. The server makes it durable. The first relay that finds the table missing creates it, if it
// has the privilege.
//
// The package takes no lock: the leader lease decides which instance is active. It leaves retrying a failed save to its
// caller and does not repair a damaged checkpoint.
package mysqlstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// Options name the table and its servers. Name, Schema, Table, Addresses and User are required.
type Options struct {
	// Name is the relay's name, the key of its row.
	Name string
	// Schema and Table name the table, spelled as on the server.
	Schema, Table string
	// OnSource says that the servers are the ones whose binlog the relay reads, so that each save is a transaction
	// in that binlog.
	OnSource bool
	// Addresses are host:port or socket paths. The store prefers a writable server that is not a replica.
	Addresses []string
	User      string
	// Password is called at each connect; nil means no password.
	Password func(context.Context) (string, error)
	// TLS returns the settings for a host at each connect. A nil function or result means plain text.
	TLS func(host string) (*tls.Config, error)
	// TLSOptional allows plain text if the server has no TLS.
	TLSOptional bool
	// Program is shown to operators in performance_schema.session_connect_attrs.
	Program string
	// Timeout bounds connecting and each wait for a response. 0 means 10 s.
	Timeout time.Duration
}

// Store is a checkpoint.Store in a table.
type Store struct {
	o            Options
	table        string // quoted
	moveInterval time.Duration

	mu       sync.Mutex
	rotation *mysqlconn.Rotation
	server   *server                 // nil while disconnected
	address  *mysqlconn.AddressWatch // of server; on a former one the row would fence no other instance
	closed   bool
	version  string // of the last server on which a statement failed
	// known is set once the row was read successfully or found missing. Until then Save reads it first, so that it does
	// not overwrite what Load would refuse.
	known bool
}

var _ checkpoint.Store = (*Store)(nil)

// Open validates the options. It does not connect, so an unreachable server does not prevent a start. Its error is a
// *checkpoint.Error.
func Open(o Options) (*Store, error) {
	if o.Name == "" || o.Schema == "" || o.Table == "" || len(o.Addresses) == 0 || o.User == "" {
		const detail = "name, table, addresses and user are needed"
		return nil, &checkpoint.Error{Op: "opening checkpoint", Err: checkpoint.ErrInvalid, Detail: detail}
	}
	if len(o.Name) > maxName {
		detail := fmt.Sprintf("the name of a relay with the MySQL checkpoint store can have at most %d bytes", maxName)
		return nil, &checkpoint.Error{Op: "opening checkpoint", Err: checkpoint.ErrInvalid, Detail: detail}
	}
	login := mysqlconn.Login{
		User: o.User, Password: o.Password, TLS: o.TLS, TLSOptional: o.TLSOptional, Program: o.Program,
	}
	o.Timeout = cmp.Or(o.Timeout, 10*time.Second)
	table := sqlname.Quote(o.Schema) + "." + sqlname.Quote(o.Table)
	rotation := mysqlconn.NewRotation(login, o.Addresses)
	return &Store{o: o, table: table, moveInterval: mysqlconn.MoveInterval, rotation: rotation}, nil
}

// maxName is the size of the table's key, in bytes.
const maxName = 255

// Load returns the checkpoint; see checkpoint.Store.
func (s *Store) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	const op = "loading checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return nil, err
	}
	c, err := s.load(ctx)
	if err != nil {
		return nil, s.failed(ctx, op, err)
	}
	if s.o.OnSource {
		if err := s.includePurgedSave(ctx, c); err != nil && !isDenied(err) {
			return nil, s.failed(ctx, op, err)
		}
	}
	return c, nil
}

// Peek is Load for a caller that only watches the checkpoint. It keeps its connection while that leads to the row.
func (s *Store) Peek(ctx context.Context) (*checkpoint.Checkpoint, error) {
	if c := s.readAgain(ctx); c != nil {
		return c, nil
	}
	return s.Load(ctx)
}

// readAgain returns the checkpoint from the present connection, or nil if anything is wrong.
func (s *Store) readAgain(ctx context.Context) *checkpoint.Checkpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.server == nil || s.address.Moved() || s.address.Warning() != "" {
		return nil
	}
	stored, err := s.readRow(ctx, s.server)
	if err != nil || stored == nil {
		return nil
	}
	c, _ := checkpoint.Unmarshal(stored.data, s.o.Name) // Load reports the error
	return c
}

// load chooses a server again, since the one in use may have become a replica.
func (s *Store) load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	found, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	if s.server.row == nil {
		err := found.explainMissing(s.server)
		s.known = s.known || errors.Is(err, checkpoint.ErrNotFound) || errors.Is(err, checkpoint.ErrLost)
		return nil, err
	}
	c, err := checkpoint.Unmarshal(s.server.row.data, s.o.Name)
	s.known = err == nil
	return c, err
}

// Save replaces the checkpoint; see checkpoint.Store. Durability depends on the server's sync_binlog and
// innodb_flush_log_at_trx_commit.
func (s *Store) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	return s.save(ctx, c, false)
}

// Overwrite is Save without the checks of what is stored. It replaces a damaged checkpoint in one step.
func (s *Store) Overwrite(ctx context.Context, c *checkpoint.Checkpoint) error {
	return s.save(ctx, c, true)
}

func (s *Store) save(ctx context.Context, c *checkpoint.Checkpoint, overwrite bool) error {
	const op = "saving checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	if c.Name != s.o.Name {
		detail := fmt.Sprintf("it belongs to relay %q, but the store belongs to %q", c.Name, s.o.Name)
		return &checkpoint.Error{Op: op, Path: s.path(), Err: checkpoint.ErrInvalid, Detail: detail}
	}
	data, err := marshalCompact(c)
	if err != nil {
		return s.failed(ctx, op, err)
	}
	maxToken := c.FencingToken
	if overwrite {
		maxToken = math.MaxUint64
	} else if !s.known {
		if _, err := s.load(ctx); !s.known {
			return s.failed(ctx, op, err)
		}
	}
	if err := s.onWritable(ctx, func() error { return s.write(ctx, c, data, maxToken) }); err != nil {
		return s.failed(ctx, op, err)
	}
	return nil
}

// marshalCompact leaves out the indentation, because the binlog gets the old and the new row of each save.
func marshalCompact(c *checkpoint.Checkpoint) ([]byte, error) {
	data, err := checkpoint.Marshal(c)
	if err != nil {
		return nil, err
	}
	var compact bytes.Buffer
	err = json.Compact(&compact, data)
	return compact.Bytes(), err
}

// Probe checks that a server is writable and that the account has the store's privileges. It changes nothing.
// Its error is a *checkpoint.Error whose hint has the statement to run.
func (s *Store) Probe(ctx context.Context) error {
	const op = "checking write access to checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	s.disconnect() // connecting checks SELECT and read_only
	if err := s.onWritable(ctx, func() error { return s.checkPrivileges(ctx) }); err != nil {
		return s.failed(ctx, op, err)
	}
	return nil
}

// Remove deletes the checkpoint, whatever its row holds. A missing row is not an error. Fencing tokens restart.
func (s *Store) Remove(ctx context.Context) error {
	const op = "removing checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	err := s.onWritable(ctx, func() error {
		_, err := s.server.ExecContext(ctx, "DELETE FROM "+s.table+" WHERE name = ?", s.o.Name)
		return err
	})
	if err != nil && !isMissing(err) {
		return s.failed(ctx, op, err)
	}
	s.known = true
	return nil
}

// Close closes the connection. It may be called twice.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.disconnect()
	return nil
}

// usable returns an error if the store is closed or ctx has ended.
func (s *Store) usable(ctx context.Context, op string) error {
	if s.closed {
		return &checkpoint.Error{Op: op, Path: s.path(), Err: checkpoint.ErrClosed}
	}
	return ctx.Err()
}

func (s *Store) path() string {
	return s.o.Schema + "." + s.o.Table + " on " + strings.Join(s.o.Addresses, ", ")
}
