package mysqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/sqlname"
)

// CreateTable returns the statement that creates the checkpoint table.
func CreateTable(schema, table string) string {
	return "CREATE TABLE " + sqlname.Quote(schema) + "." + sqlname.Quote(table) + ` (
  name VARBINARY(255) NOT NULL PRIMARY KEY,
  fencing_token BIGINT UNSIGNED NOT NULL,
  gtid_set LONGTEXT CHARACTER SET ascii NOT NULL COMMENT 'informational',
  checkpoint LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  instance VARCHAR(255) CHARACTER SET utf8mb4 NOT NULL,
  saved_at DATETIME(6) NOT NULL COMMENT 'UTC'
) ENGINE=InnoDB`
}

// readRow returns nil if the row or the table does not exist. An account without SELECT gets an error either way.
func (s *Store) readRow(ctx context.Context, v *server) (*row, error) {
	query := "SELECT fencing_token, gtid_set, checkpoint FROM " + s.table + " WHERE name = ?"
	for attempt := 1; ; attempt++ {
		var r row
		err := v.QueryRowContext(ctx, query, s.o.Name).Scan(&r.token, &r.gtidSet, &r.data)
		if errors.Is(err, sql.ErrNoRows) || isMissing(err) {
			return nil, nil
		}
		// Even a SELECT can lose a deadlock on metadata locks while other relays create the table.
		if code(err) != codeDeadlock || attempt == maxAttempts {
			return &r, err
		}
	}
}

// maxAttempts bounds the attempts of instances that create the table or the row at the same time.
const maxAttempts = 8

// write updates or inserts the row, unless the stored fencing token is higher than maxToken.
func (s *Store) write(ctx context.Context, c *checkpoint.Checkpoint, data []byte, maxToken uint64) error {
	for range maxAttempts {
		err := s.upsert(ctx, c, data, maxToken)
		switch {
		case isMissing(err):
			if err := s.create(ctx); err != nil && code(err) != codeDeadlock {
				return err
			}
		case code(err) != codeDuplicate && code(err) != codeDeadlock:
			return err
		}
	}
	return errors.New("another client keeps changing the checkpoint row")
}

func (s *Store) upsert(ctx context.Context, c *checkpoint.Checkpoint, data []byte, maxToken uint64) error {
	const set = " SET fencing_token = ?, gtid_set = ?, checkpoint = ?, instance = ?, saved_at = UTC_TIMESTAMP(6)"
	v, args := s.server, []any{c.FencingToken, c.GTIDSet.String(), data, c.Instance, s.o.Name}
	result, err := v.ExecContext(ctx, "UPDATE "+s.table+set+" WHERE name = ? AND fencing_token <= ?",
		append(args, maxToken)...)
	if err != nil {
		return err
	}
	if matched, err := result.RowsAffected(); err != nil || matched > 0 {
		return err
	}
	stored, err := s.readRow(ctx, v)
	if err != nil {
		return err
	}
	if stored != nil && stored.token > maxToken {
		return &checkpoint.Error{
			Err:    checkpoint.ErrFenced,
			Detail: fmt.Sprintf("the stored fencing token is %d, but this instance's token is %d", stored.token, maxToken),
		}
	}
	_, err = v.ExecContext(ctx, "INSERT INTO "+s.table+set+", name = ?", args...)
	return err
}

// create creates the table and, if needed, its schema. Call it only when the table is missing: even a CREATE with
// IF NOT EXISTS that does nothing is written to the binlog.
func (s *Store) create(ctx context.Context) error {
	_, err := s.server.ExecContext(ctx, CreateTable(s.o.Schema, s.o.Table))
	if code(err) == codeNoSchema {
		if _, err := s.server.ExecContext(ctx, "CREATE DATABASE IF NOT EXISTS "+sqlname.Quote(s.o.Schema)); err != nil {
			return err
		}
		_, err = s.server.ExecContext(ctx, CreateTable(s.o.Schema, s.o.Table))
	}
	if code(err) == codeTableExists {
		return nil // another relay was faster
	}
	return err
}

// checkPrivileges prepares each kind of write without running it, which makes the server check its privileges.
func (s *Store) checkPrivileges(ctx context.Context) error {
	prepare := func(statement string) error {
		p, err := s.server.PrepareContext(ctx, statement)
		if err == nil {
			defer p.Close()
		}
		return err
	}
	for _, statement := range []string{
		"UPDATE " + s.table + " SET instance = '' WHERE name = ''",
		"INSERT INTO " + s.table + " (name) VALUES ('')",
		"DELETE FROM " + s.table + " WHERE name = ''",
	} {
		err := prepare(statement)
		if isMissing(err) {
			err = prepare(CreateTable(s.o.Schema, s.o.Table))
		}
		if isMissing(err) {
			err = prepare("CREATE DATABASE " + sqlname.Quote(s.o.Schema))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
