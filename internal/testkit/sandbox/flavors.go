package sandbox

import (
	"context"
	"strings"
	"sync"
)

// Flavor names a kind of server: a MySQLOptions.Version, optionally followed by "-nogtid" or "-nobinlog".
type Flavor string

const (
	MySQLNoGTIDs  Flavor = "8.4-nogtid"
	MySQLNoBinlog Flavor = "8.4-nobinlog"
	MySQL57       Flavor = "5.7"
	MariaDB10     Flavor = "mariadb-10.11"
	MariaDB11     Flavor = "mariadb-11.8"
)

// Flavors are the servers whose binlog differs from that of MySQL 8 with GTIDs.
var Flavors = []Flavor{MySQLNoGTIDs, MySQL57, MariaDB10, MariaDB11}

// Options returns the options that start such a server.
func (f Flavor) Options() (o MySQLOptions) {
	o.Version, o.NoGTIDs = strings.CutSuffix(string(f), "-nogtid")
	o.Version, o.NoBinlog = strings.CutSuffix(o.Version, "-nobinlog")
	return o
}

var sharedFlavors sync.Map // Flavor to func() (*MySQL, error)

// Shared is SharedMySQL for a server of this flavor, under the same rules. The empty flavor is SharedMySQL itself.
func (f Flavor) Shared(tb TB) *MySQL {
	tb.Helper()
	NeedServers(tb)
	if f == "" {
		return SharedMySQL(tb)
	}
	start, _ := sharedFlavors.LoadOrStore(f, sync.OnceValues(func() (*MySQL, error) {
		o := f.Options()
		o.Progress = sayOnStderr
		return StartMySQL(context.Background(), o)
	}))
	m, err := start.(func() (*MySQL, error))()
	Require(tb, err)
	return m
}

// flavorArgs returns the options that depend on the kind of server.
func (p *mysqlProgram) flavorArgs(o MySQLOptions) []string {
	args := []string{"--loose-mysqlx=OFF", "--secure-file-priv=NULL", "--loose-innodb-redo-log-capacity=" + redoCapacity}
	if p.mariaDB {
		args = []string{"--secure-file-priv=/dev/null", mariaDBRedo, "--binlog-format=ROW"}
	}
	if !p.mariaDB && olderThan(p.version, "8") {
		// MySQL 5.7 can hang in its shutdown if a new connection is queued for a cached thread at that moment.
		args = append(args, "--thread-cache-size=0")
	}
	if o.NoBinlog {
		return append(args, "--skip-log-bin")
	}
	args = append(args, "--log-bin=binlog")
	if p.mariaDB || olderThan(p.version, "8") {
		args = append(args, "--log-slave-updates=ON")
	}
	if !p.mariaDB && !o.NoGTIDs {
		args = append(args, "--gtid-mode=ON", "--enforce-gtid-consistency=ON")
	}
	return args
}

// NoGTIDs reports whether the server was started with MySQLOptions.NoGTIDs.
func (m *MySQL) NoGTIDs() bool { return m.noGTIDs }

// NoBinlog reports whether the server was started with MySQLOptions.NoBinlog.
func (m *MySQL) NoBinlog() bool { return m.noBinlog }
