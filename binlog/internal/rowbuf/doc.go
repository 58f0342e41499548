// Package rowbuf holds the row events of open transactions until they commit: in memory up to a limit, and then in
// files. It follows savepoints, and converts MariaDB's rows into what SELECT shows as it adds them.
package rowbuf
