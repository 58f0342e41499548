package sandbox

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// mysqlProgram is a mysqld that can be run, and where its parts are.
type mysqlProgram struct {
	key     string   // folder name for what is prepared with it
	version string   // such as 9.7.4
	argv    []string // how to run mysqld
	env     []string // added to the environment
	paths   []string // options that point to its files

	mariaDB   bool
	bootstrap []string // MariaDB's scripts for the system tables
}

func (p *mysqlProgram) command(args ...string) *exec.Cmd {
	argv := append(append([]string{}, p.argv...), args...)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), p.env...)
	return cmd
}

var versionPattern = regexp.MustCompile(`Ver (\d+\.\d+\.\d+)`)

// identify asks mysqld for its version.
func (p *mysqlProgram) identify(ctx context.Context) error {
	out, err := runTool(ctx, p.command("--no-defaults", "--version"))
	if err != nil {
		return err
	}
	m := versionPattern.FindStringSubmatch(out)
	if m == nil || strings.Contains(out, "MariaDB") != p.mariaDB {
		return fmt.Errorf("%s is no MySQL server: %s", p.argv[0], strings.TrimSpace(out))
	}
	p.version = m[1]
	return nil
}

// mysqlSource is a way to get a mysqld.
type mysqlSource struct {
	name string
	// may says, before anything is fetched, whether it can have that version.
	may  func(version string) bool
	find func(ctx context.Context, say func(string)) (*mysqlProgram, error)
}

var mysqlSources = []mysqlSource{
	{"path", func(string) bool { return true }, mysqlFromPath},
	{"debian", func(v string) bool { return v == "" || !olderThan(v, "9") }, mysqlFromDebian},
	{"maven", func(v string) bool { return strings.HasPrefix("8.0.33", v) }, mysqlFromMaven},
	condaSource("8.4", "8.4.2"),
	condaSource("8.0.19", "8.0.19"),
	condaSource("5.7", "5.7.20"),
}

// olderThan compares two dotted version numbers.
func olderThan(a, b string) bool {
	return slices.CompareFunc(strings.Split(a, "."), strings.Split(b, "."), func(x, y string) int {
		return cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y))
	}) < 0
}

// findMySQL returns the first mysqld of that version ("" for any) that a source has, with
// an initialized data folder to copy from. OUTBOX_RELAY_SANDBOX_MYSQL names the only
// source to ask, and OUTBOX_RELAY_SANDBOX_MYSQL_VERSION the version to take in place of any.
func findMySQL(ctx context.Context, version string, say func(string)) (*mysqlProgram, string, error) {
	version = cmp.Or(version, os.Getenv("OUTBOX_RELAY_SANDBOX_MYSQL_VERSION"))
	if series, ok := strings.CutPrefix(version, mariaDBPrefix); ok {
		program, err := findMariaDB(ctx, series, say)
		if err != nil {
			return nil, "", err
		}
		data, err := program.emptyData(ctx, say)
		return program, data, err
	}
	only := os.Getenv("OUTBOX_RELAY_SANDBOX_MYSQL")
	if only != "" && !slices.ContainsFunc(mysqlSources, func(s mysqlSource) bool { return s.name == only }) {
		return nil, "", fmt.Errorf("OUTBOX_RELAY_SANDBOX_MYSQL is %q: use path, debian, maven or conda", only)
	}
	var failures []error
	var lacks []string
	for _, source := range mysqlSources {
		if only != "" && only != source.name {
			continue
		}
		if !source.may(version) {
			continue
		}
		program, err := source.find(ctx, say)
		if err == nil && version != "" && !strings.HasPrefix(program.version+".", version+".") {
			lacks = append(lacks, "source "+source.name+" has "+program.version)
			continue
		}
		if err == nil {
			var data string
			if data, err = program.emptyData(ctx, say); err == nil {
				return program, data, nil
			}
		}
		if ctx.Err() != nil {
			return nil, "", err
		}
		if m, ok := errors.AsType[*MissingError](err); ok {
			lacks = append(lacks, "source "+source.name+" needs "+m.Need)
			continue
		}
		say("no MySQL from source " + source.name + ": " + err.Error())
		failures = append(failures, fmt.Errorf("source %s: %w", source.name, err))
	}
	if len(failures) > 0 {
		return nil, "", fmt.Errorf("getting MySQL: %w", errors.Join(failures...))
	}
	return nil, "", &MissingError{Need: "MySQL " + cmp.Or(version, "8.0 or newer"), For: "the sandbox",
		Remedy: strings.Join(append([]string{"install it and put mysqld on PATH"}, lacks...), "; ")}
}

// mysqlFromPath takes a mysqld that the user has installed, MySQL 8.0 or newer.
func mysqlFromPath(ctx context.Context, _ func(string)) (*mysqlProgram, error) {
	found, err := exec.LookPath("mysqld")
	if err != nil {
		return nil, &MissingError{Need: "mysqld on the PATH", For: "MySQL"}
	}
	p := &mysqlProgram{argv: []string{found}}
	if err := p.identify(ctx); err != nil {
		return nil, &MissingError{Need: "MySQL's mysqld, not MariaDB's", For: "MySQL", Remedy: err.Error()}
	}
	if strings.HasPrefix(p.version, "5.") {
		return nil, &MissingError{Need: "MySQL 8.0 or newer", For: "the relay", Remedy: found + " is " + p.version}
	}
	p.key = fmt.Sprintf("mysql-path-%s-%x", p.version, sha256.Sum256([]byte(found)))[:len("mysql-path-")+len(p.version)+9]
	return p, nil
}

// mysqlPackages unpacks MySQL's server and client packages with their own libc and returns the tree's root.
func mysqlPackages(ctx context.Context, say func(string)) (string, error) {
	return cached(ctx, "mysql-debian-1", say, func(dir string) error {
		if haveApt() {
			say("fetching MySQL with apt-get (about 80 MB)")
		}
		return unpackPackages(ctx, dir, mysqlRelease,
			[]string{"mysql-server-core", "mysql-client-core"},
			[]string{"mysql-server-core-8.0", "mysql-client-core-8.0"}) // Ubuntu 22.04 and 24.04
	})
}

// mysqlFromDebian runs the packaged mysqld through its own dynamic loader, so the host's libraries play no part.
func mysqlFromDebian(ctx context.Context, say func(string)) (*mysqlProgram, error) {
	root, err := mysqlPackages(ctx, say)
	if err != nil {
		return nil, err
	}
	p := &mysqlProgram{key: filepath.Base(root)}
	if p.argv, err = throughLoader(root, "usr/sbin/mysqld"); err != nil {
		return nil, err
	}
	p.paths = []string{
		"--basedir=" + filepath.Join(root, "usr"),
		"--lc-messages-dir=" + filepath.Join(root, "usr/share/mysql"),
		"--plugin-dir=" + filepath.Join(root, "usr/lib/mysql/plugin"),
	}
	return p, p.identify(ctx)
}

// throughLoader returns how to run a program of an unpacked tree with the tree's loader
// and libraries: ld.so --library-path <libraries> <program>.
func throughLoader(root, program string) ([]string, error) {
	loaders := glob(root, "usr/lib/*-linux-gnu*/ld-linux-*.so.*", "lib/*-linux-gnu*/ld-linux-*.so.*")
	libraries := glob(root, "usr/lib/*-linux-gnu*", "lib/*-linux-gnu*", "usr/lib/mysql/private")
	if len(loaders) == 0 || len(libraries) == 0 {
		return nil, fmt.Errorf("no dynamic loader in %s", root)
	}
	program = filepath.Join(root, program)
	return []string{loaders[0], "--argv0", program, "--library-path", strings.Join(libraries, ":"), program}, nil
}

// accountsSQL runs once while a data folder is initialized, so it is in no binlog. Each
// statement stands on one line (init_file). relay has what the relay needs to read the
// binlog, to see prepared XA branches and to keep its checkpoints in MySQL.
const accountsSQL = `CREATE USER 'root'@'%' IDENTIFIED WITH caching_sha2_password BY '';
GRANT ALL ON *.* TO 'root'@'%' WITH GRANT OPTION;
CREATE USER 'relay'@'%' IDENTIFIED WITH caching_sha2_password BY 'relay';
GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT, XA_RECOVER_ADMIN ON *.* TO 'relay'@'%';
GRANT CREATE, ALTER, DROP, INDEX, SELECT, INSERT, UPDATE, DELETE ON outbox_relay.* TO 'relay'@'%';
`

// foldNames is an option that a data folder is made with.
const foldNames = "--lower-case-table-names=1"

// emptyData returns an initialized data folder without a server UUID, to be copied. One for more options is another.
func (p *mysqlProgram) emptyData(ctx context.Context, say func(string), more ...string) (string, error) {
	key := p.key + "-data-1" + strings.TrimPrefix(strings.ReplaceAll(strings.Join(more, ""), "=", "-"), "-")
	dir, err := cached(ctx, key, say, func(dir string) error {
		if p.mariaDB {
			return p.initializeMariaDB(ctx, filepath.Join(dir, "data"), more)
		}
		say("initializing a data folder of MySQL " + p.version)
		initFile := filepath.Join(dir, "accounts.sql")
		accounts := accountsSQL
		if olderThan(p.version, "8") {
			// 5.7 initializes with the grant tables unloaded.
			accounts = "FLUSH PRIVILEGES;\n" +
				strings.NewReplacer(" WITH caching_sha2_password", "", ", XA_RECOVER_ADMIN", "").Replace(accounts)
		}
		if err := os.WriteFile(initFile, []byte(accounts), 0o644); err != nil {
			return err
		}
		data := filepath.Join(dir, "data")
		args := append([]string{"--no-defaults", "--initialize-insecure"}, p.paths...)
		args = append(append(args, more...), "--datadir="+data, "--init-file="+initFile,
			"--loose-innodb-redo-log-capacity="+redoCapacity)
		if out, err := runTool(ctx, p.command(append(args, userArgs()...)...)); err != nil {
			return fmt.Errorf("initializing MySQL %s: %w", p.version, err)
		} else if strings.Contains(out, "[ERROR]") {
			return fmt.Errorf("initializing MySQL %s:\n%s", p.version, tail(out, 20))
		}
		return os.Remove(filepath.Join(data, "auto.cnf"))
	})
	return filepath.Join(dir, "data"), err
}

// userArgs lets mysqld run as root where the sandbox does.
func userArgs() []string {
	if os.Getuid() == 0 {
		return []string{"--user=root"}
	}
	return nil
}
