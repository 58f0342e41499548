package poll

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/stable"
	"outbox-relay/router"
)

// This file lets the pollers of one table notice each other. A row is published only by the poller that claims it, so
// two relays with different destinations would each get a part of the rows, without any error.
//
// Pollers announce themselves with user-level locks (GET_LOCK). A *scope* names a set of the table's rows, and has
// three locks: one for the scope and the relay's name, one for the scope and the relay's destination, and one for the
// scope alone. Every poller of the scope asks for that last lock, so another session that holds it is a rival. If the
// first or the second lock is taken too, the rival has the same name or the same destination.

// The scopes that do not depend on the text of the rules' conditions.
const (
	allRows  = "all"  // the scope of a poller whose rules ignore no rows
	someRows = "some" // the scope that every poller with conditions holds, besides the scope for its own conditions
)

// The risk and the remedy for relays that share a table's rows.
const (
	sharingRisk   = "for the same destination, which can duplicate or reorder them"
	sharingRemedy = "give both relays the same name, so that one becomes the standby"
)

// rival is another MySQL session that polls the same table.
type rival struct {
	connection                string // the session's ID on the server; empty if there is no rival
	sameName, sameDestination bool
	overlaps                  bool // false if both pollers have conditions, and those differ
}

// splitsRows reports whether polling beside the rival would leave each destination with only a part of the rows. A
// rival with the same name does not count: it is a former leader, or the leader for which a standby waits.
func (r rival) splitsRows() bool { return r.overlaps && !r.sameName && !r.sameDestination }

// sharesRows reports whether the rival is another relay that takes some of the same rows to the same destination.
func (r rival) sharesRows() bool { return r.overlaps && !r.sameName && r.sameDestination }

// describe returns what the operator should know about the rival, or two empty strings if there is nothing to report.
func (r rival) describe() (detail, remedy string) {
	who := "another relay (MySQL connection " + r.connection + ")"
	switch {
	case r.connection == "", r.sameName && r.sameDestination:
		return "", ""
	case r.splitsRows():
		return who + " polls these rows for a different destination, so each would get only a part of them",
			"stop one of the two, or use binlog mode, in which every relay gets every row"
	case r.sameName:
		return who + " of the same name polls it for a different destination, and they would take turns",
			"unless this configuration replaces that relay's, give this relay a table of its own or use binlog mode"
	case r.sharesRows():
		return who + " of another name polls these rows " + sharingRisk, sharingRemedy
	}
	return who + " polls it with other conditions",
		"make sure that no row matches the conditions of both relays, because only one relay would publish it"
}

// WarnOfOtherLeader logs a warning for each table that the relay's leader polls for a different destination than the
// one in o. It is for a standby, which would divert the rows when it takes over. It reports whether it saw the leader.
func WarnOfOtherLeader(ctx context.Context, o Options) (seen bool) {
	_ = o.eachLayout(ctx, func(c *conn, l *layout) error { // the standby's lease reports an unreachable source
		r, err := l.findRival(ctx, &o, c)
		seen = seen || r.sameName
		if r.sameName {
			r.warn(&o, l.Name)
		}
		return err
	})
	return seen
}

func (r rival) warn(o *Options, table catalog.TableName) {
	if detail, remedy := r.describe(); detail != "" {
		o.Logger.Warn("a table has two pollers", "table", table.String(), "reason", detail+"; "+remedy)
	}
}

// scope returns a name for the set of rows that the rules match. Pollers with the same conditions get the same name.
func (s *Settings) scope() string {
	if !s.Ignores {
		return allRows
	}
	return s.describeRules(func(r router.Rule) any { return []any{r.When, r.WhenNot} })
}

// describeRules returns a text for one part of each rule. The text does not depend on the order of the rules.
func (s *Settings) describeRules(part func(router.Rule) any) string {
	var parts []string
	for _, r := range s.Rules {
		parts = append(parts, string(stable.JSON(part(r))))
	}
	slices.Sort(parts)
	return strings.Join(slices.Compact(parts), "")
}

// lockNames returns the quoted names of a scope's three locks, in this order: the lock for the relay's name, the lock
// for its destination, and the lock for the scope alone.
func (l *layout) lockNames(o *Options, scope string) []string {
	topics := l.settings.describeRules(func(r router.Rule) any {
		return []any{r.Preset, r.Topic, r.WithoutRunID().Debezium}
	})
	var names []string
	for _, with := range []string{"name " + o.Name, "to " + o.Cluster + topics, ""} {
		names = append(names, l.lockName(scope, with))
	}
	return names
}

// sharingLock returns the name of the lock that a poller holds while a rival shares its rows. The check command cannot
// tell that from the other locks, because the relay that it checks holds some of them itself.
func (l *layout) sharingLock() string { return l.lockName(allRows, "shared") }

// lockName returns a quoted name. It is a hash because MySQL limits the name of a lock to 64 characters.
func (l *layout) lockName(scope, with string) string {
	sum := sha256.Sum256([]byte(stable.QuoteAll(l.Name.String(), scope, with)))
	return fmt.Sprintf("'outbox-poll/%x'", sum[:20])
}

// takeLock returns an expression that takes a lock if it is free. GET_LOCK counts repeated calls, so the expression
// skips a lock that the session already holds, and one RELEASE_LOCK frees it.
func takeLock(name string) string {
	return fmt.Sprintf("IF(IS_USED_LOCK(%s) = CONNECTION_ID(), 1, GET_LOCK(%[1]s, 0))", name)
}

// announce takes those of the table's locks that are free, and reports whether c holds them all. The locks last until c
// is closed.
func (l *layout) announce(ctx context.Context, o *Options, c *conn) (bool, error) {
	locks := l.lockNames(o, l.settings.scope())
	if l.settings.Ignores {
		locks = append(locks, l.lockNames(o, someRows)...)
	}
	for i, lock := range locks {
		locks[i] = takeLock(lock)
	}
	rows, err := c.Rows(ctx, statementTimeout, "SELECT "+strings.Join(locks, ", "))
	return err == nil && !slices.Contains(rows[0], "0"), err
}

// announceSharing takes or releases the sharing lock.
func (l *layout) announceSharing(ctx context.Context, c *conn, shares bool) error {
	change := "RELEASE_LOCK(" + l.sharingLock() + ")"
	if shares {
		change = takeLock(l.sharingLock())
	}
	_, err := c.Rows(ctx, statementTimeout, "SELECT "+change)
	return err
}

// isShared reports whether a poller holds the sharing lock.
func (l *layout) isShared(ctx context.Context, c *conn) (bool, error) {
	holder, err := c.Query(ctx, statementTimeout, "SELECT IS_USED_LOCK("+l.sharingLock()+")")
	return holder != "", err
}

// findRival returns another poller of the table, preferring one that splits the rows. It takes no lock.
func (l *layout) findRival(ctx context.Context, o *Options, c *conn) (found rival, _ error) {
	for _, scope := range slices.Compact([]string{l.settings.scope(), allRows, someRows}) {
		holders := l.lockNames(o, scope)
		for i, lock := range holders {
			// The result is the ID of the session that holds the lock, or empty if the lock is free or is our own.
			holders[i] = "NULLIF(IS_USED_LOCK(" + lock + "), CONNECTION_ID())"
		}
		rows, err := c.Rows(ctx, statementTimeout, "SELECT "+strings.Join(holders, ", "))
		if err != nil {
			return rival{}, err
		}

		nameHolder, destinationHolder, scopeHolder := rows[0][0], rows[0][1], rows[0][2]
		r := rival{connection: scopeHolder, sameName: nameHolder != "", sameDestination: destinationHolder != ""}
		// If both pollers have conditions, someRows does not show that they match the same rows. A rival with the same
		// conditions has already been found under this poller's own scope.
		r.overlaps = scope != someRows || !l.settings.Ignores
		preferred := found.connection == "" || r.splitsRows()
		if r.connection != "" && preferred {
			found = r
		}
	}
	return found, nil
}
