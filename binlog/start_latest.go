package binlog

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/backoff"
)

// A start at latest cannot simply take the end of the binlog. That position may have passed rows which the relay still
// needs, in two ways:
//   - An XA branch is prepared before the position and commits after it. Its rows are in the PREPARE (see startFinder).
//   - A transaction is in the binlog but not yet committed, so a snapshot would not see its rows (see awaitVisible).

const (
	// xaWait is how long a start at latest waits for branches that are already prepared.
	xaWait = 10 * time.Second
	// quietPolls is how often a start polls for a moment without writes and branches before it reads the binlog.
	quietPolls = 20
	// xaPause is the interval between polls while waiting for branches.
	xaPause = 50 * time.Millisecond
	// namedBranches is how many branches a warning names.
	namedBranches = 20
)

// startFinder finds the position for FirstPosition.
//
// gtid_executed contains the PREPAREs of pending XA branches. A Reader that started there would see an XA COMMIT
// without having read its rows. So the position is taken at a moment when no branch is prepared. Failing that, the
// binlog is read from some gtid_executed until every branch prepared before it has ended, and the position omits the
// PREPAREs that are pending then.
//
// For example, gtid_executed is A:1-10 while branch x is prepared. The binlog then has the PREPARE of y in A:11, and
// the XA COMMIT of x in A:12. The position is A:1-10:12, so the Reader gets the rows of y.
type startFinder struct {
	opts     StartOptions
	login    mysqlconn.Login // of the server being tried
	deadline time.Time       // of the wait for branches; zero until it starts
}

// errNoXARecover means that the account may not list prepared branches.
var errNoXARecover = errors.New("XA RECOVER needs the privilege XA_RECOVER_ADMIN")

// latestPosition returns the end of the binlog, without the PREPAREs of the XA branches that are still pending.
func (f *startFinder) latestPosition(ctx context.Context, c *Conn, s *Server) (*gtid.Set, error) {
	set, quiet, err := quietMoment(ctx, c)
	switch {
	case errors.Is(err, errNoXARecover):
		f.opts.Logger.Warn("prepared XA branches cannot be seen; source.on_unknown_xa applies if one of them commits",
			"err", err, "hint", grantSteps("XA_RECOVER_ADMIN", f.login.User).Line())
		return s.Executed, nil
	case err != nil || quiet:
		return set, err
	}

	// The deadline is set once, so that a retry on this or another server does not wait again.
	if f.deadline.IsZero() {
		f.deadline = time.Now().Add(f.opts.XAWait)
	}
	return f.awaitOldBranches(ctx, c, s, set)
}

// quietMoment returns gtid_executed at a moment when no branch was prepared. If it finds no such moment, it returns the
// first set that it read.
//
// It is not enough to read the set and then see no prepared branch. A branch that is prepared in the set could commit
// between the two queries, and the set would then have its PREPARE without its XA COMMIT. But that XA COMMIT would add
// a GTID to gtid_executed. So if the next poll returns the same set, every branch in the set has also ended in it.
func quietMoment(ctx context.Context, c *Conn) (set *gtid.Set, quiet bool, err error) {
	var first, before *gtid.Set
	for poll := range quietPolls {
		now, err := c.Executed(ctx, queryTimeout)
		if err != nil {
			return nil, false, err
		}
		if poll == 0 {
			first = now
		}
		branches, err := preparedBranches(ctx, c)
		if err != nil {
			return nil, false, err
		}
		if len(branches) > 0 {
			break
		}
		// Poll twice: the server lists a branch shortly after it has executed the PREPARE.
		if poll > 0 && now.Equal(before) {
			return now, true, nil
		}
		before = now
	}
	return first, false, nil
}

// awaitOldBranches reads the binlog after set until all branches that were prepared in set have ended, or the deadline
// passes. It adds what it has read to set, except the PREPAREs that are pending then, and returns set.
func (f *startFinder) awaitOldBranches(ctx context.Context, c *Conn, s *Server, set *gtid.Set) (*gtid.Set, error) {
	o := scanOptions(f.login, set)
	o.Name = f.opts.Name + " first position"
	o.Logger = f.opts.Logger
	r, err := newScanner(o, scanTargets{})
	if err != nil {
		return nil, err
	}
	defer r.Close()

	r.xa.touched = map[event.XABranch]struct{}{}
	for poll := 0; ; poll++ {
		listed, err := preparedBranches(ctx, c)
		if err != nil {
			return nil, err
		}
		if err := f.readToEnd(ctx, c, r, s, set); err != nil {
			return nil, err
		}

		// The branches were listed before the binlog was read to its end. So a listed branch that the scan has neither seen
		// prepared nor ended was prepared before the scan's start, and is still pending.
		old := slices.DeleteFunc(listed, func(b event.XABranch) bool {
			_, touched := r.xa.touched[b]
			return touched
		})
		switch {
		case len(old) == 0 && poll > 0: // the first poll may miss a branch that is being prepared; see quietMoment
			return set, nil
		case len(old) > 0 && time.Now().After(f.deadline):
			f.warnOfOldBranches(c, old)
			return set, nil
		case len(old) == 0:
			continue
		}

		if poll == 0 {
			f.opts.Logger.Info("waiting for XA branches that are prepared",
				"branches", len(old), "limit", time.Until(f.deadline).Round(time.Millisecond))
		}
		if err := r.sleep(ctx, xaPause); err != nil {
			return nil, err
		}
	}
}

// readToEnd reads everything that the server has executed so far, and adds the ranges of each result of Next to set.
func (f *startFinder) readToEnd(ctx context.Context, c *Conn, r scanner, s *Server, set *gtid.Set) error {
	executed, err := c.Executed(ctx, queryTimeout)
	if err != nil {
		return err
	}
	for !r.gtids.seen.ContainsSet(executed) {
		tx, err := r.Next(ctx)
		if err != nil {
			return err
		}
		if r.dump.server.UUID != s.UUID {
			return mysqlconn.ErrOtherServer
		}
		for _, g := range tx.Ranges {
			set.AddRange(g)
		}
	}
	return nil
}

func (f *startFinder) warnOfOldBranches(c *Conn, branches []event.XABranch) {
	var names []string
	for _, b := range branches[:min(len(branches), namedBranches)] {
		names = append(names, b.String())
	}
	effect := "its XA COMMIT halts the relay (source.on_unknown_xa: halt)"
	if f.opts.SkipUnknownXA {
		effect = "its rows are skipped (source.on_unknown_xa: skip)"
	}
	f.opts.Logger.Warn("XA branches from before the first position are still prepared, so their rows cannot be read",
		"branches", strings.Join(names, " "), "count", len(branches), "if_one_commits", effect,
		"hint", "list them with "+recoverSQL(c.MariaDB())+", and publish the rows of those that commit by hand")
}

const codeXARecover = 1401 // ER_XAER_RMERR, which XA RECOVER returns for a missing privilege, followed by 1227

// recoverSQL returns the statement that lists prepared branches. MariaDB has no CONVERT XID, which prints names in hex.
func recoverSQL(mariaDB bool) string {
	if mariaDB {
		return "XA RECOVER"
	}
	return "XA RECOVER CONVERT XID"
}

// preparedBranches lists the XA branches that are prepared on the server.
func preparedBranches(ctx context.Context, c *Conn) ([]event.XABranch, error) {
	rows, err := c.Rows(ctx, queryTimeout, recoverSQL(c.MariaDB()))
	if mysqlconn.HasCode(err, codeXARecover, codeNoPrivilege) {
		return nil, errNoXARecover
	}
	if err != nil {
		return nil, fmt.Errorf("listing prepared XA branches: %w", err)
	}
	branches := make([]event.XABranch, 0, len(rows))
	for _, row := range rows {
		if last := len(row) - 1; c.MariaDB() {
			row[last] = hex.EncodeToString([]byte(row[last]))
		}
		b, err := parseRecovered(row)
		if err != nil {
			return nil, fmt.Errorf("XA RECOVER: %w", err)
		}
		branches = append(branches, b)
	}
	return branches, nil
}

// parseRecovered parses a row of XA RECOVER CONVERT XID: format id, gtrid length, bqual length, both names in hex.
func parseRecovered(row []string) (event.XABranch, error) {
	if len(row) != 4 {
		return event.XABranch{}, fmt.Errorf("%d columns", len(row))
	}
	format, err := strconv.ParseUint(row[0], 10, 32)
	if err != nil {
		return event.XABranch{}, err
	}
	n, err := strconv.Atoi(row[1])
	if err != nil {
		return event.XABranch{}, err
	}
	both, err := hex.DecodeString(strings.TrimPrefix(row[3], "0x"))
	if err != nil {
		return event.XABranch{}, err
	}
	if n < 0 || n > len(both) {
		return event.XABranch{}, fmt.Errorf("gtrid of %d bytes of %d", n, len(both))
	}
	return event.XABranch{FormatID: uint32(format), GTRID: string(both[:n]), BQUAL: string(both[n:])}, nil
}

const (
	visiblePause = 10 * time.Millisecond
	// commitRounds is how often MySQL's count of ongoing commits must fall before the commits that were under way at first
	// count as finished. MySQL commits in binlog order, and a commit group waits in at most two queues, so only a few
	// groups can finish ahead of those commits. The value is no exact bound; it leaves a margin above those few.
	commitRounds = 10
	// pollsPerLook is the number of polls between two calls of onlyCheckpoints. Nearly every wait ends before the first.
	pollsPerLook = 100
)

// ongoingCommits follows the commits that MySQL had under way at the first poll. MySQL lists those that have a GTID. Of
// the anonymous ones it shows only a count, which may never reach 0 on a busy server.
type ongoingCommits struct {
	withGTID  *gtid.Set // at the first poll
	anonymous uint64    // the count at the previous poll
	falls     int       // how often that count has fallen
}

// update records a poll, and reports whether the commits of the first poll count as finished.
func (o *ongoingCommits) update(withGTID *gtid.Set, anonymous uint64) (finished bool) {
	o.withGTID = cmp.Or(o.withGTID, withGTID)
	if anonymous < o.anonymous {
		o.falls++
	}
	o.anonymous = anonymous

	anonymousFinished := anonymous == 0 || o.falls >= commitRounds
	return anonymousFinished && gtid.Intersect(o.withGTID, withGTID).IsEmpty()
}

// awaitVisible waits until SELECT sees the transactions that are in the binlog now. Unlike gtid_executed, an offset and
// MariaDB's state advance before the commit, so a snapshot could miss rows that its position has passed.
func (f *startFinder) awaitVisible(ctx context.Context, c *Conn, s *Server) error {
	if c.positionKind(s) == gtid.KindMySQL {
		return nil
	}
	file, offset, err := c.binlogEnd()
	if err != nil {
		return err
	}

	var commits ongoingCommits
	for poll := 1; ; poll++ {
		status, err := c.commitStatus(ctx)
		if err != nil {
			return err
		}

		var visible bool
		if c.MariaDB() {
			// MariaDB reports the file and the offset up to which its binlog is committed.
			committedFile, committedOffset := status["binlog_snapshot_file"], status["binlog_snapshot_position"]
			visible = committedFile > binlogNumber(file)
			if committedFile == binlogNumber(file) {
				lookAtEvents := poll%pollsPerLook == 0
				visible = committedOffset >= offset || lookAtEvents && c.onlyCheckpoints(ctx, file, committedOffset, offset)
			}
		} else {
			committing, err := c.committingGTIDs(ctx)
			if err != nil {
				return err
			}
			visible = commits.update(committing, status["ongoing_anonymous_transaction_count"])
		}

		if visible {
			return nil
		}
		if poll%1000 == 0 {
			f.opts.Logger.Warn("waiting for logged transactions to commit; check for a missing semi-synchronous replica",
				"file", file, "offset", offset)
		}
		if err := backoff.Sleep(ctx, visiblePause); err != nil {
			return err
		}
	}
}

// onlyCheckpoints reports whether a MariaDB binlog has nothing but checkpoint events between two offsets. If such an
// event overtakes a commit, the snapshot position stays before it until the next write. It is false after an error.
func (c *Conn) onlyCheckpoints(ctx context.Context, file string, from, to uint64) bool {
	for e, err := range c.events(ctx, file, from) {
		if err != nil || e[eventType] != "Binlog_checkpoint" {
			return false
		}
		if end, err := strconv.ParseUint(e[eventEnd], 10, 64); err == nil && end >= to {
			return true
		}
	}
	return false
}

// commitStatus returns the status variables about commits, by lower-case name. A file is given by its number.
func (c *Conn) commitStatus(ctx context.Context) (map[string]uint64, error) {
	rows, err := c.Rows(ctx, queryTimeout, "SHOW GLOBAL STATUS WHERE Variable_name IN "+
		"('Ongoing_anonymous_transaction_count', 'Binlog_snapshot_file', 'Binlog_snapshot_position')")
	if err != nil {
		return nil, fmt.Errorf("reading the commit status: %w", err)
	}
	status := map[string]uint64{}
	for _, row := range rows {
		status[strings.ToLower(row[0])], _ = strconv.ParseUint(row[1][strings.LastIndexByte(row[1], '.')+1:], 10, 64)
	}
	return status, nil
}
