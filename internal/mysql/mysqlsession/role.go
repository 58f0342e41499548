package mysqlsession

// ReadOnlySQL is true on a server that refuses the writes of ordinary accounts. super_read_only implies read_only.
// From MariaDB 12 on, read_only is a word such as ON or NO_LOCK, and every word is 0 as a number.
const ReadOnlySQL = "(CONCAT(@@global.read_only) NOT IN ('0', 'OFF') OR @@global.innodb_read_only)"

// Role says whether a server is the one that the application writes to. A greater one is more likely to be.
type Role uint8

// The roles.
const (
	ReadOnly Role = iota // even if this account could write to it
	Replica              // writable, but it has a replication source, running or not
	Writable             // the account may not ask for a replication source
	Primary              // writable, without a replication source
)

// Counter runs a statement and returns the number of its rows. With an error of the server it returns the code.
type Counter func(statement string) (rows int, code uint16, err error)

// ReplicaStatusSQL returns the statement that lists all replication channels of a server of the given version. older
// is for a server that cannot parse it: MySQL before 8.0.22.
func ReplicaStatusSQL(version string) (statement, older string) {
	older = "SHOW SLAVE STATUS"
	switch {
	case IsMariaDB(version): // where the other statements omit named connections
		return "SHOW ALL SLAVES STATUS", older
	case IsMySQL57(version):
		return older, older
	}
	return "SHOW REPLICA STATUS", older
}

// AskRole returns the present role of a server of the given version.
func AskRole(version string, count Counter) (Role, error) {
	const codeSyntax, codeDenied = 1064, 1227
	statement, older := ReplicaStatusSQL(version)
	n, code, err := count(statement)
	if code == codeSyntax {
		n, code, err = count(older)
	}
	role := Primary
	switch {
	case code == codeDenied:
		role = Writable
	case err != nil:
		return ReadOnly, err
	case n > 0:
		role = Replica
	}
	return role.unlessReadOnly(count) // last, because a switchover begins with it and the caller is about to commit
}

// AskAgain returns the present role in a session that found r. It does not repeat a question that the account may not
// ask: a session keeps its global privileges, and the server counts and audits each refusal.
func (r Role) AskAgain(version string, count Counter) (Role, error) {
	if r == Writable {
		return r.unlessReadOnly(count)
	}
	return AskRole(version, count)
}

func (r Role) unlessReadOnly(count Counter) (Role, error) {
	if n, _, err := count("SELECT 1 FROM DUAL WHERE " + ReadOnlySQL); err != nil || n > 0 {
		return ReadOnly, err
	}
	return r, nil
}
