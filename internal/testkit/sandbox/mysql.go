package sandbox

import (
	"context"
	"crypto/tls"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"
)

// redoCapacity is small so that a server starts fast; one row may still be larger.
const redoCapacity = "32M"

// sizing makes a server small. Much of a start's processor time goes into touching its memory. No option here changes
// what a commit has made durable, or a query's result outside performance_schema.
var sizing = []string{
	"--innodb-buffer-pool-size=64M",
	"--innodb-log-buffer-size=4M",
	"--table-definition-cache=400",

	// The cache is divided among its instances. A sixteenth of it would not hold the tables of information_schema.
	"--table-open-cache=400",
	"--table-open-cache-instances=1",

	// These tables stay empty unless their consumers are turned on.
	"--performance-schema-events-statements-history-long-size=0",
	"--performance-schema-events-stages-history-long-size=0",
	"--performance-schema-events-transactions-history-long-size=0",
	"--performance-schema-events-waits-history-long-size=0",

	// Nothing reads the errors by thread and account, whose tables have a row for each error code.
	"--loose-performance-schema-error-size=0",
}

// startTimeout bounds every start whose context has no earlier end.
const startTimeout = 5 * time.Minute

// MySQLOptions says which MySQL to start. The zero value is the newest that is to be had.
type MySQLOptions struct {
	// Version is "9.7", "8.4", "8.0" (8.0.33), "8.0.19", "5.7", "mariadb-10.11" or "mariadb-11.8"; empty for the
	// default server.
	Version string
	// Port is the port on 127.0.0.1, or 0 for any free one.
	Port int
	// Network, if set, gives the server an address of its own in that network, instead of 127.0.0.1.
	Network *Network
	// NoGTIDs leaves MySQL's gtid_mode OFF. NoBinlog turns the binlog off.
	NoGTIDs, NoBinlog bool
	// Args are added to mysqld's command line and override the sandbox's own, for example
	// "--binlog-row-metadata=FULL".
	Args []string
	// Certificate is the server's; nil leaves it the one that it makes for itself. ClientCA is the PEM file of the authority that signs clients'.
	Certificate *Certificate
	ClientCA    string
	// FoldNames makes the names of databases and tables lower case (lower_case_table_names=1), which a data folder keeps for life.
	FoldNames bool
	// OnDisk keeps the data in the temporary folder, even if OUTBOX_RELAY_SANDBOX_DATA names one in memory.
	OnDisk bool
	// Progress gets a line about each slow step (fetching, initializing). May be nil.
	Progress func(string)

	path string // a folder to put first in the server's PATH
}

// MySQL is a MySQL server at its default settings, apart from GTIDs and sizing. It has the accounts root (no
// password) and relay (password relay: replication, SELECT, its own schema outbox_relay),
// both with caching_sha2_password and from any host. Its methods may be called from
// several goroutines.
type MySQL struct {
	ip      string
	port    port
	dir     string
	program *mysqlProgram // nil if the environment gave the server
	root    *mysql.Config // account with all rights
	fixed   []string      // options that the flavor, the data folder and the certificate ask for

	noGTIDs, noBinlog bool

	mu     sync.Mutex
	args   []string
	run    *Process
	closed bool
}

// StartMySQL fetches MySQL if it is not in the cache, makes a server and waits until it
// answers. The caller must Close it. ctx bounds only this call.
func StartMySQL(ctx context.Context, o MySQLOptions) (*MySQL, error) {
	if serversOff() {
		return nil, ErrServersOff
	}
	say := o.Progress
	if say == nil {
		say = func(string) {}
	}
	program, empty, err := findMySQL(ctx, o.Version, say)
	if err != nil {
		return nil, err
	}
	if o.path != "" {
		program.env = append(program.env, "PATH="+o.path+string(os.PathListSeparator)+os.Getenv("PATH"))
	}
	m := &MySQL{program: program, args: o.Args, fixed: program.flavorArgs(o), noGTIDs: o.NoGTIDs, noBinlog: o.NoBinlog}
	if o.FoldNames {
		m.fixed = append(m.fixed, foldNames)
		if empty, err = program.emptyData(ctx, say, foldNames); err != nil {
			return nil, err
		}
	}
	if m.ip, err = o.Network.addServer(); err != nil {
		return nil, err
	}
	if m.port, err = choosePort(o.Port); err != nil {
		return nil, err
	}
	kind := "mysql"
	if o.OnDisk {
		kind = "mysql-on-disk"
	}
	if m.dir, err = newFolder(kind); err != nil {
		m.port.release()
		return nil, err
	}
	m.root = rootConfig(m.port.addrOn(m.ip))
	if o.Certificate != nil {
		m.fixed = append(m.fixed, "--ssl-cert="+o.Certificate.CertFile, "--ssl-key="+o.Certificate.KeyFile)
		if o.ClientCA != "" { // an empty path turns TLS off
			m.fixed = append(m.fixed, "--ssl-ca="+o.ClientCA)
		}
		m.root.TLS = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the sandbox's own server; it may demand TLS, and have any certificate
	}
	if err := copyTree(m.dataDir(), empty); err != nil {
		return nil, errors.Join(fmt.Errorf("copying MySQL's data folder: %w", err), m.Close())
	}
	if err := m.Start(ctx); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

func rootConfig(addr string) *mysql.Config {
	c := mysql.NewConfig()
	c.Net, c.Addr, c.User = "tcp", addr, "root"
	c.Logger = &mysql.NopLogger{}
	return c
}

func (m *MySQL) dataDir() string { return filepath.Join(m.dir, "data") }
func (m *MySQL) logFile() string { return filepath.Join(m.dir, "mysqld.log") }

// Start starts the server again, on the same data and port, and waits until it answers
// queries. It is an error if it runs already.
func (m *MySQL) Start(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.program == nil {
		return ErrExternal
	}
	if m.closed {
		return errors.New("starting MySQL: it is closed")
	}
	if m.run != nil && m.run.Running() {
		return errors.New("starting MySQL: it is running")
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	args := append([]string{"--no-defaults"}, m.program.paths...)
	args = append(args,
		"--datadir="+m.dataDir(),
		"--tmpdir="+m.dir, // a starting server deletes the temporary tables that it finds there
		// Relative to the data folder: a socket's path has room for 107 bytes only.
		"--socket=mysqld.sock",
		"--pid-file=mysqld.pid",
		"--port="+strconv.Itoa(m.port.number),
		"--bind-address="+m.ip,
		"--server-id="+strconv.Itoa(m.port.number),
	)
	args = slices.Concat(args, sizing, m.fixed, userArgs(), m.args)
	run, err := StartProcess("MySQL "+m.program.version, m.program.command(args...), m.logFile())
	if err != nil {
		return err
	}
	m.run = run
	if err := run.Await(ctx, m.answers); err != nil {
		run.Kill()
		return err
	}
	return nil
}

func (m *MySQL) answers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return m.Exec(ctx, "DO 1")
}

// Stop shuts the server down in order and waits for its end. If ctx ends first or a minute
// passes, the server is killed and an error returned. Stopping a stopped server does nothing.
func (m *MySQL) Stop(ctx context.Context) error {
	return m.with(func(run *Process) error { return run.stopServer(ctx) })
}

// Kill ends the server with SIGKILL and waits until it is gone.
func (m *MySQL) Kill() error {
	return m.with(func(run *Process) error { run.Kill(); return nil })
}

// Pause freezes the server (SIGSTOP): its sockets stay open and nothing is answered. It
// returns once the server is frozen.
func (m *MySQL) Pause() error { return m.with((*Process).pause) }

// Resume lets a paused server go on.
func (m *MySQL) Resume() error { return m.with((*Process).resume) }

// Restart is Stop and Start.
func (m *MySQL) Restart(ctx context.Context) error {
	if err := m.Stop(ctx); err != nil {
		return err
	}
	return m.Start(ctx)
}

func (m *MySQL) with(verb func(*Process) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.program == nil {
		return ErrExternal
	}
	if m.run == nil {
		return ErrNotRunning
	}
	return verb(m.run)
}

// SetArgs replaces MySQLOptions.Args from the next start on.
func (m *MySQL) SetArgs(args ...string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.args = args
}

// AddArgs adds to MySQLOptions.Args from the next start on.
func (m *MySQL) AddArgs(args ...string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.args = slices.Concat(m.args, args)
}

// Close kills the server and removes its folder. It may be called more than once.
func (m *MySQL) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.program == nil || m.closed {
		return nil
	}
	m.closed = true
	if m.run != nil {
		m.run.Kill()
	}
	m.port.release()
	return removeFolder(m.dir)
}

// Addr returns host:port.
func (m *MySQL) Addr() string { return m.root.Addr }

// Version returns the server's version, such as 9.7.4; empty if the environment gave it.
func (m *MySQL) Version() string {
	if m.program == nil {
		return ""
	}
	return m.program.version
}

// DataDir returns the server's data folder with its binlogs; empty if the environment gave it.
func (m *MySQL) DataDir() string {
	if m.program == nil {
		return ""
	}
	return m.dataDir()
}

// Pid returns the process id of the running or last server process, 0 if there is none.
func (m *MySQL) Pid() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.run == nil {
		return 0
	}
	return m.run.Pid()
}

// LogTail returns the last lines that the server has logged.
func (m *MySQL) LogTail() string {
	if m.program == nil {
		return ""
	}
	text, err := os.ReadFile(m.logFile())
	if err != nil {
		return ""
	}
	return tail(string(text), 50)
}

// DSN returns a data source name for go-sql-driver/mysql. An empty database selects none.
func (m *MySQL) DSN(user, password, database string) string {
	c := m.root.Clone()
	c.User, c.Passwd, c.DBName = user, password, database
	return c.FormatDSN()
}

// RootDSN is DSN for the account that may do everything.
func (m *MySQL) RootDSN(database string) string {
	return m.DSN(m.root.User, m.root.Passwd, database)
}

// Open returns a connection pool of the account that may do everything. The caller closes it.
func (m *MySQL) Open(database string) (*sql.DB, error) {
	c := m.root.Clone()
	c.DBName = database
	connector, err := mysql.NewConnector(c)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// Exec runs the statements in order on one new connection of the account that may do
// everything, so SET SESSION and XA hold from one to the next. It stops at the first error.
func (m *MySQL) Exec(ctx context.Context, statements ...string) error {
	db, err := m.Open("")
	if err != nil {
		return err
	}
	defer db.Close()
	conn, err := db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("connecting to MySQL: %w", err)
	}
	defer conn.Close()
	for _, s := range statements {
		if _, err := conn.ExecContext(ctx, s); err != nil {
			return fmt.Errorf("running %.80q: %w", s, err)
		}
	}
	return nil
}
