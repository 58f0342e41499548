package poll

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/naming"
)

// A DATETIME has no time zone, so the poller assumes one when it compares available_at with the clock. If the
// application writes another zone, every scheduled row is published hours early or late. This file notices that from
// the creation times of the rows that scans list. Suppose that the application writes UTC:
//
//   - If the poller assumes UTC-8, a new row seems to be created in 8 hours, which is impossible. The row waits, and
//     the poller reports a problem. It never sets its clock forward, because a row that was sent early cannot be
//     recalled if the evidence was wrong.
//   - If the poller assumes UTC+9, a new row seems to be 9 hours old. That is possible, but not for a row that the
//     previous scan did not see. The poller sets its clock for the table back by 9 hours before it claims the row, and
//     reports a problem while rows wait by that clock.

const (
	// zoneStep divides the difference between any two time zones.
	zoneStep = 15 * time.Minute
	// commitSlack allows for the time from a row's creation to its commit, and for an inexact clock in the application.
	commitSlack = time.Minute
	// maxScanGap is the longest time between two scans for which a row's age still identifies a zone.
	maxScanGap = 2 * time.Minute
)

// clock is one reading of the server's clock. Like the times of rows, it is a local time that is labelled as UTC.
type clock struct {
	assumed time.Time // in the zone in which the table's DATETIME values are read
	utc     time.Time
}

// sighting is what one scan saw of the times in a table's rows.
type sighting struct {
	clock

	newest, newestDue time.Time // the times of the latest row that is not created in the future; zero if there is none
	lastDue           time.Time // the latest available_at of a waiting row; zero if no row waits
	waitsInFuture     bool      // a waiting row seems to be created in the future
}

// add notes a row. created is zero if the row has no creation time that shows the application's zone.
func (s *sighting) add(created, available time.Time, waits bool) {
	if waits && available.After(s.lastDue) {
		s.lastDue = available
	}

	switch ahead := created.Sub(s.assumed); {
	case ahead <= commitSlack:
		if created.After(s.newest) {
			s.newest, s.newestDue = created, available
		}
	case waits && ahead > zoneSlack && ahead < zoneSpan:
		s.waitsInFuture = true
	}
}

// zoneWatch compares the rows of one table with the assumed time zone. It does no I/O.
type zoneWatch struct {
	behind    time.Duration // how far the application's clock is behind the assumed one; never negative
	confirmed bool          // the last new row was dated in the assumed zone

	newest   time.Time // the latest creation time that any scan has seen
	listedAt time.Time // the clock in UTC at the last scan that listed all pending rows; zero before that scan
}

// observe takes the sighting of a scan, and reports whether it has changed w.behind. complete says that the scan has
// listed all pending rows.
//
// Only a row that is newer than all earlier ones counts, so a row that is backdated or set back to pending does not.
func (w *zoneWatch) observe(s sighting, complete bool) (changed bool) {
	before, gap := w.behind, s.utc.Sub(w.listedAt)
	if complete {
		w.listedAt = s.utc
	}
	if !s.newest.After(w.newest) {
		return false
	}
	w.newest = s.newest

	age, offset := s.assumed.Sub(s.newest), s.assumed.Sub(s.utc)
	zones := (age + commitSlack).Truncate(zoneStep)
	appeared := gap <= maxScanGap && age < zoneSpan && age-zones <= gap+commitSlack
	// An application may also backdate a row by whole hours. That is likelier than a zone other than UTC if an earlier row
	// has confirmed the assumed zone, or if this row's available_at does.
	backdated := zones != offset && (w.confirmed || s.newestDue.Sub(s.assumed).Abs() <= commitSlack)
	switch {
	case age < zoneSlack:
		w.behind, w.confirmed = 0, true
	case appeared && !backdated:
		w.behind, w.confirmed = zones, false
	case gap > maxScanGap && complete && age > offset-commitSlack && age < offset+zoneSlack:
		// After a start or a pause, a row may be of any age. But the newest row is unlikely to have the present time in UTC
		// by chance.
		w.behind, w.confirmed = offset, false
	}
	return w.behind != before
}

// contradiction says how the rows contradict the assumed zone. It returns "" unless a row is waiting because of that,
// so that a table in which nothing is scheduled raises no alarm.
func (w *zoneWatch) contradiction(s sighting) string {
	switch {
	case s.waitsInFuture:
		return "waiting rows are dated in the future, so they will be published too late"
	case w.behind > 0 && s.lastDue.Sub(s.assumed.Add(-w.behind)) > commitSlack:
		return fmt.Sprintf("new rows are dated %s in the past; the relay allows for that, "+
			"but could publish scheduled rows early after a restart", quote.Span(w.behind))
	}
	return ""
}

// zoneWitness returns the creation time that can contradict the zone of available_at, or nil.
func (l *layout) zoneWitness() *event.Column {
	created := naming.CreationTime(l.Described, l.settings.CreatedAt)
	switch {
	case created == nil || l.availableAt == nil || l.availableAt.Type != event.ColumnDatetime:
	case created.Type == event.ColumnDatetime:
		return &created.Column
	case created.Type == event.ColumnTimestamp && l.Policy.Zone == nil:
		// The server takes the application's time for one in its own zone, so a TIMESTAMP is off by as much as a DATETIME.
		// It stays so when poll.time_zone is set.
		return &created.Column
	}
	return nil
}

// witnessSQL returns the expressions that sighting.addRow takes. The table must have a witness.
func (l *layout) witnessSQL() []string {
	created, available := quoted(l.witness), quoted(l.availableAt)
	// The server fills in a DEFAULT in its own zone, which says nothing against a zone that the user has configured.
	if l.Policy.Zone != nil && l.Described.Column(l.witness.Name).Default != "" {
		created = fmt.Sprintf("IF(ABS(TIMESTAMPDIFF(SECOND, %s, %s)) <= 1, %[1]s, NULL)", created, available)
	}
	return []string{created, available}
}

// addRow notes a row from the values of witnessSQL.
func (s *sighting) addRow(l *layout, values [][]byte, waits bool) {
	created := parseTime(string(values[0]))
	if l.witness.Type == event.ColumnTimestamp && !created.IsZero() { // the session prints it in UTC
		created = created.Add(s.assumed.Sub(s.utc))
	}
	s.add(created, parseTime(string(values[1])), waits)
}

// readClock returns the server's time, or the zero value for a table without a witness.
func (l *layout) readClock(ctx context.Context, c *conn) (clock, error) {
	if l.witness == nil {
		return clock{}, nil
	}
	rows, err := c.Rows(ctx, statementTimeout, "SELECT "+l.Now(l.availableAt)+", NOW(6)")
	if err != nil {
		return clock{}, err
	}
	return clock{assumed: parseTime(rows[0][0]), utc: parseTime(rows[0][1])}, nil
}

// parseTime returns the zero time for NULL and for MySQL's zero dates.
func parseTime(text string) time.Time {
	t, _ := time.Parse(time.DateTime, text)
	return t
}

// zoneProblem returns the problem for a result of zoneWatch.contradiction.
func (l *layout) zoneProblem(now clock, contradiction string) problem.Problem {
	what := fmt.Sprintf("%s is read in %s, but by %s, %s",
		l.availableAt.Name, l.zoneName(now.assumed.Sub(now.utc)), l.witness.Name, contradiction)
	f := l.newFinding(checks.Warning, reasonZone, what, setZone)
	f.Steps = append(f.Steps,
		problem.Do(fmt.Sprintf("if %s is not the time of the INSERT, set poll.created_at to none", l.witness.Name)))
	return tableWarning(f)
}

// setZone is the remedy for a wrong time zone.
const setZone = "set poll.time_zone to the zone in which the application writes DATETIME values"

// zoneName describes the assumed zone, whose present offset from UTC is given.
func (l *layout) zoneName(offset time.Duration) string {
	name := "the server's time zone"
	if l.Policy.Zone != nil {
		name = l.Policy.Zone.String()
	}
	return name + time.Now().In(time.FixedZone("", int(offset.Seconds()))).Format(" (UTC-07:00)")
}
