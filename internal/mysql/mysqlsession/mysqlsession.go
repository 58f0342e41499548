// Package mysqlsession is the set-up that all MySQL connections of the relay share, whichever client library they use.
package mysqlsession

import (
	"net"
	"strings"
)

// Settings pins every session variable that the relay's statements rely on. A session otherwise inherits them
// from the server's globals and from init_connect. None needs a privilege. DEFAULT would mean the global value, so
// values are spelled out where there is one. MariaDB ignores the version comments of MySQL 5.7 and later, and
// only MariaDB runs those marked M.
//
// Follow it with COMMIT, since init_connect may have left a transaction open.
var Settings = "SET NAMES utf8mb4" +
	// Each statement commits by itself, may write, and sees only committed rows. COMMIT keeps the connection open.
	", autocommit = 1, completion_type = 'NO_CHAIN'" +
	" /*!50720 , transaction_isolation = 'REPEATABLE-READ', transaction_read_only = 0 */" +
	// Statements parse, and values print, in one way.
	", sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', sql_auto_is_null = 0, sql_quote_show_create = 1" +
	", time_zone = '+00:00', timestamp = DEFAULT, lc_messages = 'en_US'" +
	// Results are complete, streamed, and sorted by whole keys. The sort buffer must hold 15 of the longest keys.
	", sql_select_limit = 18446744073709551615, sql_big_selects = 1, sql_safe_updates = 0, sql_buffer_result = 0" +
	", group_concat_max_len = 16777216, max_sort_length = 8192" +
	", sort_buffer_size = CAST(GREATEST(@@session.sort_buffer_size, 1048576) AS UNSIGNED)" +
	// These are MySQL's defaults.
	", wait_timeout = 28800, net_read_timeout = 30, net_write_timeout = 60" +
	// The server ends a statement before the client gives it up.
	", " + lockWait(LockWait) + ", " + queryLimit(QueryLimit) +
	" /*M! , tx_isolation = 'REPEATABLE-READ', tx_read_only = 0 */" +
	" /*M!100304 , system_versioning_asof = DEFAULT, idle_transaction_timeout = 0" +
	", idle_readonly_transaction_timeout = 0, idle_write_transaction_timeout = 0 */" +
	// Generated invisible primary keys are in the binlog, so column lookups must list them.
	" /*!80030 , show_gipk_in_create_table_and_information_schema = 1 */"

// IsMariaDB reports whether a version, from @@version or the server's greeting, is MariaDB's.
func IsMariaDB(version string) bool { return strings.Contains(strings.ToLower(version), "mariadb") }

// IdentitySQL returns the expression for a server's UUID. On MariaDB it is the prefix of the GTIDs that it generates.
func IdentitySQL(version string) string {
	if IsMariaDB(version) {
		return "CONCAT(@@global.gtid_domain_id, '-', @@global.server_id)"
	}
	return "@@server_uuid"
}

// InstanceSQL returns an expression that differs between two running servers, even if one is a copy of the other. The
// end of a UUID is the host's MAC address, or a number chosen at startup.
func InstanceSQL(version string) string {
	return "CONCAT_WS(' ', " + IdentitySQL(version) + ", @@hostname, @@port, RIGHT(UUID(), 12))"
}

// IsMySQL57 reports whether a version is that of MySQL 5.7.
func IsMySQL57(version string) bool { return strings.HasPrefix(version, "5.7.") }

// TLSHost returns the name that the certificate of the server at address must have. For a socket it is localhost.
func TLSHost(address string) string {
	if strings.Contains(address, "/") {
		return "localhost"
	}
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}
