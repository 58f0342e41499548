package sandbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// Codes of answers that are no failure here.
const (
	codePluginInstalled = 1125 // ER_UDF_EXISTS, of 8.0
	codePluginExists    = 1968 // ER_PLUGIN_INSTALLED
)

// CloneFrom makes the server a copy of donor, which runs and goes on: its data, accounts and executed transactions,
// with an empty binlog. Whatever the server was and did is gone but its UUID. It runs when CloneFrom returns, and
// replicates from nobody. It takes two or three seconds.
func (m *MySQL) CloneFrom(ctx context.Context, donor *MySQL) error {
	err := donor.Exec(ctx, "INSTALL PLUGIN clone SONAME 'mysql_clone.so'")
	if code := codeOf(err); err != nil && code != codePluginExists && code != codePluginInstalled {
		return fmt.Errorf("cloning MySQL: %w", err)
	}
	if err := m.Kill(); err != nil {
		return err
	}
	clone, identity := filepath.Join(m.dir, "clone"), "auto.cnf"
	if err := donor.Exec(ctx, "CLONE LOCAL DATA DIRECTORY = '"+clone+"'"); err != nil {
		return fmt.Errorf("cloning MySQL: %w", err)
	}
	if err := os.Rename(filepath.Join(m.dataDir(), identity), filepath.Join(clone, identity)); err != nil {
		return err
	}
	if err := os.RemoveAll(m.dataDir()); err != nil {
		return err
	}
	if err := os.Rename(clone, m.dataDir()); err != nil {
		return err
	}
	return m.Start(ctx)
}

// Follow makes the server a replica of source, read-only, from what it has executed on. Sessions see the difference at
// once.
func (m *MySQL) Follow(ctx context.Context, source *MySQL) error {
	host, port, err := net.SplitHostPort(source.Addr())
	if err != nil {
		return err
	}
	change := fmt.Sprintf("CHANGE REPLICATION SOURCE TO SOURCE_HOST='%s', SOURCE_PORT=%s, SOURCE_USER='relay', "+
		"SOURCE_PASSWORD='relay', SOURCE_CONNECT_RETRY=1, SOURCE_HEARTBEAT_PERIOD=1, ", host, port)
	switch {
	case m.MariaDB():
		change += "SOURCE_USE_GTID=current_pos"
	case m.noGTIDs: // from the start of the source's binlog
		change += "GET_SOURCE_PUBLIC_KEY=1, SOURCE_RETRY_COUNT=1000"
	default:
		change += "GET_SOURCE_PUBLIC_KEY=1, SOURCE_RETRY_COUNT=1000, SOURCE_AUTO_POSITION=1"
	}
	return m.replicate(ctx, "SET GLOBAL super_read_only = ON", "STOP REPLICA", "RESET REPLICA ALL", change,
		"START REPLICA")
}

// Promote ends the replication of the server and lets clients write. What it has received and not applied is gone.
func (m *MySQL) Promote(ctx context.Context) error {
	return m.replicate(ctx, "STOP REPLICA", "RESET REPLICA ALL",
		"SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF")
}

// replicate is Exec for replication statements, which it translates for MariaDB and MySQL before 8.0.23.
func (m *MySQL) replicate(ctx context.Context, statements ...string) error {
	if v := m.Version(); m.MariaDB() || v != "" && olderThan(v, "8.0.23") {
		words := []string{"REPLICATION SOURCE", "MASTER", "SOURCE_", "MASTER_", "REPLICA", "SLAVE"}
		if olderThan(v, "8") {
			words = append(words, "GET_SOURCE_PUBLIC_KEY=1, ", "")
		}
		if m.MariaDB() {
			words = append(words, "super_read_only", "read_only")
		}
		for i, s := range statements {
			statements[i] = strings.NewReplacer(words...).Replace(s)
		}
	}
	return m.Exec(ctx, statements...)
}

// WaitExecuted waits until the server has executed a GTID set, or on MariaDB has replicated a GTID position.
func (m *MySQL) WaitExecuted(ctx context.Context, set string) error {
	db, err := m.Open("")
	if err != nil {
		return err
	}
	defer db.Close()
	limit := startTimeout
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end))
	}
	late, wait := 0, "SELECT WAIT_FOR_EXECUTED_GTID_SET(?, ?)"
	if m.MariaDB() {
		wait = "SELECT MASTER_GTID_WAIT(?, ?)"
	}
	if err := db.QueryRowContext(ctx, wait, set, max(limit.Seconds(), 1)).Scan(&late); err != nil {
		return fmt.Errorf("waiting for transactions on MySQL: %w", err)
	}
	if late != 0 {
		return fmt.Errorf("MySQL has not executed %s after %v", set, limit)
	}
	return nil
}

// CatchUp waits until the server has replicated all that source has logged by now.
func (m *MySQL) CatchUp(ctx context.Context, source *MySQL) error {
	if source.noGTIDs {
		return m.catchUpByOffset(ctx, source)
	}
	query := "SELECT @@global.gtid_executed"
	if source.MariaDB() {
		query = "SELECT @@global.gtid_binlog_pos"
	}
	var position string
	if err := source.scan(ctx, query, &position); err != nil {
		return err
	}
	return m.WaitExecuted(ctx, position)
}

func (m *MySQL) catchUpByOffset(ctx context.Context, source *MySQL) error {
	status, wait := "SHOW BINARY LOG STATUS", "SOURCE_POS_WAIT"
	if olderThan(source.Version(), "8.2") {
		status, wait = "SHOW MASTER STATUS", "MASTER_POS_WAIT"
	}
	var file, offset, unused string
	if err := source.scan(ctx, status, &file, &offset, &unused, &unused, &unused); err != nil {
		return err
	}
	var events int
	query := fmt.Sprintf("SELECT IFNULL(%s('%s', %s, %.0f), -1)", wait, file, offset, startTimeout.Seconds())
	if err := m.scan(ctx, query, &events); err != nil || events >= 0 {
		return err
	}
	return fmt.Errorf("MySQL has not replicated up to %s:%s", file, offset)
}

// scan reads one row on a new connection.
func (m *MySQL) scan(ctx context.Context, query string, into ...any) error {
	db, err := m.Open("")
	if err != nil {
		return err
	}
	defer db.Close()
	return db.QueryRowContext(ctx, query).Scan(into...)
}

// codeOf is the number of an error of the server, 0 for others.
func codeOf(err error) uint16 {
	if my, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return my.Number
	}
	return 0
}
