package sandbox

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// PurgeAllBut leaves the newest n binlogs. It repeats the purge, since a server keeps a file that a closed dump or
// crash recovery still needs.
func (m *MySQL) PurgeAllBut(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	db, err := m.Open("")
	if err != nil {
		return err
	}
	defer db.Close()
	for ; ; sleep(ctx, 20*time.Millisecond) {
		files, err := binlogFiles(ctx, db)
		if err == nil && len(files) <= n {
			return nil
		}
		if err == nil {
			err = m.Exec(ctx, "/*M!110400 SET GLOBAL slave_connections_needed_for_purge = 0 */",
				"PURGE BINARY LOGS TO '"+files[len(files)-n]+"'")
		}
		if err != nil {
			return fmt.Errorf("purging binlogs: %w", err)
		}
	}
}

// ResetSQL returns this server's statement that deletes all binlogs and GTIDs. " TO n" may follow it.
func (m *MySQL) ResetSQL() string {
	if m.MariaDB() || olderThan(m.Version(), "8.2") {
		return "RESET MASTER"
	}
	return "RESET BINARY LOGS AND GTIDS"
}

func binlogFiles(ctx context.Context, db *sql.DB) (files []string, err error) {
	rows, err := db.QueryContext(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns() // MySQL 5.7 and MariaDB have only two
	if err != nil {
		return nil, err
	}
	for rows.Next() {
		var name, size, encrypted string
		if err := rows.Scan([]any{&name, &size, &encrypted}[:len(columns)]...); err != nil {
			return nil, err
		}
		files = append(files, name)
	}
	return files, rows.Err()
}
