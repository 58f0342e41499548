package binlog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// This file asks a server about its binlog. The first part reads its settings and GTID sets (Server). The second lists
// its binlog files and reads their events with SQL, which needs no dump.

// Server holds the settings and state of a MySQL server that decide whether, and from where, it can be read.
type Server struct {
	Address        string
	Version        string // @@version
	VersionComment string
	UUID           gtid.UUID // server_uuid; for MariaDB, gtid_domain_id and server_id
	LogBin         bool
	Format         string // @@global.binlog_format
	RowImage       string // @@global.binlog_row_image
	RowMetadata    string // @@global.binlog_row_metadata
	GTIDMode       string
	ReadOnly       bool      // clients cannot write: read_only, which super_read_only implies, or innodb_read_only
	FoldCase       bool      // table names are case-insensitive: lower_case_table_names is not 0
	Executed       *gtid.Set // all of the server's transactions
	Purged         *gtid.Set // the transactions that are in none of its binlogs

	clock       int64        // the server's time in Unix microseconds; 0 before Conn.ReadClock
	clockFile   string       // the binlog that it was writing then, if known
	id          uint32       // server_id; read only for MariaDB and file positions
	binlog      *binlogState // read only for file positions
	purgedGTIDs *gtid.Set    // gtid_purged, also where Purged holds offsets
	denied      *SourceError // why Executed and Purged are incomplete, which matters only to readers of the binlog

	mariaDB    servercheck.MariaDB
	oldestFile string    // read only for MariaDB
	deleted    *gtid.Set // purged transactions of MariaDB domains that were deleted, and so are in neither set; or nil
}

// Inspect connects to a server and returns its state. It blocks as Dial does.
func Inspect(ctx context.Context, l mysqlconn.Login) (*Server, error) {
	c, err := Dial(ctx, l)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Server(l.Address)
}

func unsupportedServer(address, what string) error {
	return &SourceError{
		Reason: ReasonUnsupportedServer, Detail: "the server at " + address + " is " + what, Retry: true,
		Steps: problem.Hint("point source.address at MySQL 5.7, MariaDB 10.11 or later"),
	}
}

// identitySQL returns the expression for Server.UUID.
func (c *Conn) identitySQL() string { return mysqlsession.IdentitySQL(c.GetServerVersion()) }

// generates reports whether s assigns the GTIDs of u. MariaDB does so in any domain.
func (s *Server) generates(u gtid.UUID) bool {
	_, id := u.Domain()
	return u == s.UUID || u.Kind() == gtid.KindMariaDB && id == s.id
}

// tooOld matches the versions before MySQL 5.7 and MariaDB 10.11.
var tooOld = regexp.MustCompile(`^(5\.[0-6]\.|10\.(\d|10)\..*MariaDB)`)

// Server returns the server's state, or a *SourceError if its version is too old.
func (c *Conn) Server(address string) (*Server, error) {
	if v := strings.TrimPrefix(c.GetServerVersion(), "5.5.5-"); tooOld.MatchString(v) { // MariaDB 10 adds the prefix
		if !c.MariaDB() {
			v = "MySQL " + v
		}
		return nil, unsupportedServer(address, v+", which is too old")
	}

	s, err := c.readSettings(address)
	if err != nil {
		return nil, err
	}
	ctx := context.Background() // the connection already ends with the ctx of Dial
	switch {
	case !s.LogBin:
	case c.MariaDB():
		err = c.readMariaDBState(ctx, s)
	case c.Login().FilePositions:
		if err = c.readBinlogState(ctx, s); err == nil && s.GTIDMode != gtidModeOn {
			s.useOffsets()
		}
	}

	// A *SourceError, such as a missing privilege, is kept in s.denied. Callers that only read tables can do without a
	// position.
	if err != nil && !errors.As(err, &s.denied) {
		return nil, fmt.Errorf("reading the position of %s: %w", address, err)
	}
	return s, nil
}

// readSettings reads the server's variables. Where MariaDB or MySQL 5.7 does not have one, it selects a substitute.
func (c *Conn) readSettings(address string) (*Server, error) {
	mode, sets := "@@global.gtid_mode", "@@global.gtid_executed, @@global.gtid_purged"
	logging := "@@global.binlog_row_metadata"
	if c.MariaDB() {
		mode, sets = "'ON'", "'', ''"
	} else if c.MySQL57() {
		logging = "'NO_LOG'"
	}

	if err := c.Socket().SetDeadline(time.Now().Add(queryTimeout)); err != nil {
		return nil, err
	}
	r, err := c.Execute("SELECT @@version, @@version_comment, " + c.identitySQL() + ", @@global.log_bin, " +
		"@@global.binlog_format, @@global.binlog_row_image, " + mode + ", @@global.lower_case_table_names, " +
		sets + ", " + mysqlsession.ReadOnlySQL)
	if err != nil {
		return nil, fmt.Errorf("reading the state of %s: %w", address, err)
	}

	s := &Server{Address: address}
	s.Version, s.VersionComment = mysqlconn.Text(r, 0), mysqlconn.Text(r, 1)
	if s.UUID, err = gtid.ParseUUID(mysqlconn.Text(r, 2)); err != nil {
		return nil, fmt.Errorf("server_uuid of %s: %w", address, err)
	}
	s.LogBin = mysqlconn.Text(r, 3) == "1"
	s.Format, s.RowImage, s.GTIDMode = mysqlconn.Text(r, 4), mysqlconn.Text(r, 5), mysqlconn.Text(r, 6)
	s.FoldCase = mysqlconn.Text(r, 7) != "0"
	if s.Executed, err = gtid.ParseSet(mysqlconn.Text(r, 8)); err != nil {
		return nil, fmt.Errorf("gtid_executed of %s: %w", address, err)
	}
	if s.Purged, err = gtid.ParseSet(mysqlconn.Text(r, 9)); err != nil {
		return nil, fmt.Errorf("gtid_purged of %s: %w", address, err)
	}
	s.ReadOnly = mysqlconn.Text(r, 10) != "0"
	s.purgedGTIDs = s.Purged

	r, err = c.Execute("SELECT " + logging)
	if err != nil {
		return nil, fmt.Errorf("reading the binlog settings of %s: %w", address, err)
	}
	s.RowMetadata = mysqlconn.Text(r, 0)
	return s, nil
}

// Executed returns the position of the end of the server's binlog. It waits at most timeout.
func (c *Conn) Executed(ctx context.Context, timeout time.Duration) (*gtid.Set, error) {
	if c.MariaDB() {
		set, _, err := c.mariaDBExecuted(ctx, timeout)
		return set, err
	}
	set, err := c.executedGTIDs(ctx, timeout)
	if err != nil || !c.Login().FilePositions {
		return set, err
	}
	mode, err := c.Query(ctx, timeout, "SELECT @@global.gtid_mode")
	if err != nil {
		return nil, fmt.Errorf("reading gtid_mode: %w", err)
	}
	if mode != gtidModeOn {
		end, err := c.endOffset()
		if err != nil {
			return nil, err
		}
		set.AddSet(wire.BytesBefore(end))
	}
	return set, nil
}

func (c *Conn) executedGTIDs(ctx context.Context, timeout time.Duration) (*gtid.Set, error) {
	text, err := c.Query(ctx, timeout, "SELECT @@global.gtid_executed")
	if err != nil {
		return nil, fmt.Errorf("reading gtid_executed: %w", err)
	}
	set, err := gtid.ParseSet(text)
	if err != nil {
		return nil, fmt.Errorf("gtid_executed: %w", err)
	}
	return set, nil
}

// namesColumns reports whether the server now writes column names to its binlog. Older events may lack them.
func (s *Server) namesColumns() bool { return s.RowMetadata == "FULL" }

// Kept describes the binlog retention headroom of a position.
type Kept struct {
	// Before is the number of binlog bytes before the position, which can be purged without losing it.
	Before int64
	// Oldest is set if the position is in the oldest of several files, so that the next purge removes it.
	Oldest bool
	// Purged is set if the server has purged binlogs before.
	Purged bool
	// Retention is how long a file is kept after it is closed; 0 if the server has no such limit or does not show it.
	Retention time.Duration
}

// Distance connects to a server and returns the retention headroom of offset pos in file. It fails if the server lacks
// the file, and with a *SourceError if the account lacks REPLICATION CLIENT. It blocks as Dial does.
func Distance(ctx context.Context, l mysqlconn.Login, file string, pos uint64) (Kept, error) {
	c, err := Dial(ctx, l)
	if err != nil {
		return Kept{}, err
	}
	defer c.Close()
	return c.Kept(ctx, l, file, pos)
}

// Kept is like Distance, but uses an open connection.
func (c *Conn) Kept(ctx context.Context, l mysqlconn.Login, file string, pos uint64) (Kept, error) {
	var k Kept
	logs, err := c.binlogs(ctx)
	if err = c.explainDenial(err); isPermanent(err) {
		return k, err
	}
	if err != nil {
		return k, fmt.Errorf("the server at %s: %w", l.At(), err)
	}

	at := slices.IndexFunc(logs, func(f binlogFile) bool { return f.name == file })
	if at < 0 {
		return k, fmt.Errorf("the server at %s has no binlog %s", l.At(), file)
	}
	for _, f := range logs[:at] {
		k.Before += f.size
	}
	k.Before += int64(pos)
	k.Oldest = at == 0 && len(logs) > 1

	// The oldest file's number is only a sign of a purge. With MySQL GTIDs, gtid_purged decides.
	k.Purged = binlogNumber(logs[0].name) > 1
	if !c.MariaDB() && !l.FilePositions {
		purged, err := c.Query(ctx, queryTimeout, "SELECT @@global.gtid_purged <> ''")
		if err != nil {
			return k, fmt.Errorf("reading gtid_purged at %s: %w", l.At(), err)
		}
		k.Purged = purged == "1"
	}

	retention, err := servercheck.ReadRetention(servercheck.On(c.Conn))
	if err != nil {
		return k, fmt.Errorf("the server at %s: %w", l.At(), err)
	}
	k.Retention = retention.Age
	return k, nil
}

// binlogFile is one of a server's binlogs.
type binlogFile struct {
	name string
	size int64 // bytes
}

// binlogs returns the server's binlog files, oldest first. It needs REPLICATION CLIENT.
func (c *Conn) binlogs(ctx context.Context) ([]binlogFile, error) {
	rows, err := c.Rows(ctx, lookupTimeout, "SHOW BINARY LOGS")
	if err != nil {
		return nil, fmt.Errorf("listing the binlog files: %w", err)
	}

	files := []binlogFile{}
	for _, row := range rows {
		size, err := strconv.ParseInt(row[1], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("size of binlog %s: %w", row[0], err)
		}
		files = append(files, binlogFile{row[0], size})
	}
	return files, nil
}

// listedBinlogs is like binlogs, but fails on an empty list and explains a missing privilege.
func (c *Conn) listedBinlogs(ctx context.Context) ([]binlogFile, error) {
	files, err := c.binlogs(ctx)
	if err == nil && len(files) == 0 {
		err = errNoBinlog
	}
	return files, c.explainDenial(err)
}

// explainDenial turns a refusal to show the binlogs into a *SourceError.
func (c *Conn) explainDenial(err error) error {
	if !mysqlconn.HasCode(err, codeNoPrivilege) {
		return err
	}
	denied := &SourceError{
		Reason: ReasonPrivilege, Retry: true,
		Detail: fmt.Sprintf("user %q may not list the binlogs of the server at %s", c.Login().User, c.Login().At()),
	}
	return denied.advise(grantSteps("REPLICATION CLIENT", c.Login().User))
}

// fileAfter returns the name of the binlog that follows file, or "" if there is none. If the files cannot be listed,
// for example without REPLICATION CLIENT, it guesses the name by adding 1 to the file's number.
func (c *Conn) fileAfter(ctx context.Context, file string) string {
	files, err := c.binlogs(ctx)
	if err != nil {
		return fmt.Sprintf("%s%06d", file[:strings.LastIndexByte(file, '.')+1], binlogNumber(file)+1)
	}

	for i, f := range files {
		if f.name == file && i+1 < len(files) {
			return files[i+1].name
		}
	}
	return ""
}

// binlogNumber returns the number in a binlog file's name, which orders the files.
func binlogNumber(file string) uint64 {
	n, _ := strconv.ParseUint(file[strings.LastIndexByte(file, '.')+1:], 10, 64)
	return n
}

// quoteFileName returns a file name as an SQL string literal.
func quoteFileName(file string) string { return "'" + strings.ReplaceAll(file, "'", "''") + "'" }

// eventsPerQuery is the page size of SHOW BINLOG EVENTS. It is small because each event may hold a statement.
const eventsPerQuery = 20

// These are the indexes of columns of SHOW BINLOG EVENTS. eventEnd is the offset of the next event.
const eventOffset, eventType, eventEnd, eventInfo = 1, 2, 4, 5

// events yields the events of a file from an offset, as rows of SHOW BINLOG EVENTS. The sequence ends after an error.
func (c *Conn) events(ctx context.Context, file string, from uint64) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		for pos := strconv.FormatUint(max(from, wire.FileStart), 10); ; {
			query := fmt.Sprintf("SHOW BINLOG EVENTS IN %s FROM %s LIMIT %d", quoteFileName(file), pos, eventsPerQuery)
			rows, err := c.Rows(ctx, lookupTimeout, mysqlsession.Unlimited(c.GetServerVersion(), query))
			if err != nil {
				yield(nil, fmt.Errorf("reading the binlog after %s:%s: %w", file, pos, err))
				return
			}

			for _, e := range rows {
				pos = e[eventEnd]
				if !yield(e, nil) {
					return
				}
			}
			if len(rows) < eventsPerQuery {
				return
			}
		}
	}
}

// previousGTIDs returns the transactions that the header of a file lists as preceding the file. MySQL lists them in a
// Previous_gtids event, and MariaDB in a Gtid_list event. Without such an event, the set is empty.
func (c *Conn) previousGTIDs(ctx context.Context, file string) (*gtid.Set, error) {
	rows, err := c.Rows(ctx, lookupTimeout, "SHOW BINLOG EVENTS IN "+quoteFileName(file)+" LIMIT 3")
	if err != nil {
		return nil, fmt.Errorf("reading the start of %s: %w", file, err)
	}

	for _, e := range rows {
		switch e[eventType] {
		case "Previous_gtids":
			return gtid.ParseSet(e[eventInfo])
		case "Gtid_list":
			return parseMariaDBState(e[eventInfo])
		}
	}
	return new(gtid.Set), nil
}

// positionBefore returns the position at the start of a file.
func (c *Conn) positionBefore(ctx context.Context, kind gtid.Kind, file string) (*gtid.Set, error) {
	if kind != gtid.KindFile {
		return c.previousGTIDs(ctx, file)
	}
	at, err := offsetOf(file, wire.FileStart)
	if err != nil {
		return nil, err
	}
	return wire.BytesBefore(at), nil
}

// newestFileWhere returns the newest binlog file for which early is true, by a binary search. early must be true up to
// some file, and false after it. If early is true for no file, the result is the oldest, which was then examined last.
func (c *Conn) newestFileWhere(ctx context.Context, early func(string) (bool, error)) (_ string, found bool, _ error) {
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return "", false, err
	}
	n := sort.Search(len(files), func(i int) bool {
		ok := false
		if err == nil {
			ok, err = early(files[i].name)
		}
		return !ok
	})
	return files[max(n-1, 0)].name, n > 0, err
}
