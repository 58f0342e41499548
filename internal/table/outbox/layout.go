package outbox

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"outbox-relay/binlog/event"
)

// MaxErrorLength bounds the text in a row's last_error, in bytes.
const MaxErrorLength = 255

// Layout is a Policy applied to the columns of one table. Its SQL is for a session in UTC.
type Layout struct {
	// The columns that record the outcome; nil for those that the table lacks.
	Status, PublishedAt, Attempts, LastError *event.Column
	// Values has the defaults filled in. Failed is empty if the status cannot record a failure.
	Values Values

	Touched    []*event.Column // have ON UPDATE CURRENT_TIMESTAMP
	zone       *time.Location  // of DATETIME values; nil for the server's
	serverZone string          // SQL
	offset     zoneOffset      // of serverZone
}

// NewLayout finds the policy's columns. It does no I/O.
func NewLayout(p Policy, columns []event.Column) (*Layout, error) {
	var problems []error
	find := func(key, name, kind string, fits func(*event.Column) bool) *event.Column {
		i := ColumnIndex(columns, cmp.Or(name, key))
		switch {
		case name == Unused, name == "" && i < 0:
		case i < 0:
			problems = append(problems,
				Misfit(fmt.Sprintf("there is no column %q", name), "correct after_publish.columns."+key))
		case !fits(&columns[i]) || columns[i].PrimaryKey:
			problems = append(problems, Misfit(
				fmt.Sprintf("column %q must be %s outside the primary key", columns[i].Name, kind),
				"set after_publish.columns."+key+" to another column or to none"))
		default:
			return &columns[i]
		}
		return nil
	}
	l := &Layout{
		Status: find("status", p.Columns.Status, "an ENUM, a text or an integer", func(c *event.Column) bool {
			return c.Type == event.ColumnEnum || IsString(c) || IsInteger(c)
		}),
		PublishedAt: find("published_at", p.Columns.PublishedAt, "a DATETIME or TIMESTAMP", IsInstant),
		Attempts:    find("attempts", p.Columns.Attempts, "an integer", IsInteger),
		LastError:   find("last_error", p.Columns.LastError, "a text", IsString),

		zone: p.Zone, serverZone: "@@global.time_zone",
	}
	switch {
	case len(problems) > 0:
		return nil, problems[0]
	case p.Retention > 0 && l.PublishedAt == nil:
		return nil, Misfit("retention needs a published_at column", "add one or set after_publish.columns.published_at")
	case l.Status != nil:
		return l, l.setValues(p)
	case l.PublishedAt != nil && l.PublishedAt.Nullable:
	case p.Action == Mark:
		return nil, Misfit("marking needs a status column or a nullable published_at column",
			"add such a column, configure it in after_publish.columns, or use action: delete")
	default:
		l.PublishedAt = nil
	}
	return l, nil
}

func (l *Layout) setValues(p Policy) error {
	v := Values{
		cmp.Or(p.Values.Pending, "PENDING"), cmp.Or(p.Values.Published, "PUBLISHED"), cmp.Or(p.Values.Failed, "FAILED"),
	}
	if v.Failed == Unused || p.Values.Failed == "" && !l.Holds(v.Failed) {
		v.Failed = ""
	}
	if p.Values.Pending == "" && IsInteger(l.Status) {
		v.Pending = "0"
	}
	v = Values{l.spell(v.Pending), l.spell(v.Published), l.spell(v.Failed)}
	l.Values = v
	misfit := func(value, key string) error {
		return Misfit(fmt.Sprintf("column %q cannot hold %q", l.Status.Name, value), "set after_publish.values."+key)
	}
	switch {
	case p.Values.Pending != "" && !l.Holds(v.Pending):
		return misfit(v.Pending, "pending")
	case p.Action == Mark && !l.Holds(v.Published):
		return misfit(v.Published, "published")
	case v.Failed != "" && !l.Holds(v.Failed):
		return misfit(v.Failed, "failed")
	case strings.EqualFold(v.Published, v.Pending), strings.EqualFold(v.Published, v.Failed),
		strings.EqualFold(v.Pending, v.Failed):
		return errors.New("after_publish.values must differ from each other")
	}
	return nil
}

// Holds reports whether the status column can have a value.
func (l *Layout) Holds(status string) bool {
	switch c := l.Status; {
	case c == nil || status == "":
		return false
	case IsInteger(c):
		return holdsInteger(c, status)
	case c.Type == event.ColumnEnum:
		return c.Members == nil || NameIndex(c.Members, status) >= 0
	default:
		return len([]rune(status)) <= capacity(c)
	}
}

// StatusIs returns status = value, as a condition or an assignment. It returns FALSE unless Holds.
func (l *Layout) StatusIs(status string) string {
	if !l.Holds(status) {
		return Never
	}
	return Quoted(l.Status) + " = " + l.StatusLiteral(status)
}

// StatusLiteral returns a status as an SQL literal. It needs Holds.
func (l *Layout) StatusLiteral(status string) string {
	if IsInteger(l.Status) {
		return status
	}
	return TextLiteral(l.spell(status))
}

// Published returns the condition of rows that are marked as published.
func (l *Layout) Published() string {
	if l.Status == nil && l.PublishedAt != nil {
		return l.plausible()
	}
	return l.StatusIs(l.Values.Published)
}

// RecordsFailure reports whether a failed row can be told from a pending one.
func (l *Layout) RecordsFailure() bool { return l.Values.Failed != "" || l.LastError != nil }

// Failed returns the condition of rows that are marked as failed.
func (l *Layout) Failed() string {
	if l.Values.Failed == "" && l.LastError != nil {
		return l.unpublished() + " AND " + Quoted(l.LastError) + " <> ''"
	}
	return l.StatusIs(l.Values.Failed)
}

// MayHaveFailed returns the part of Failed that an index on the status serves.
func (l *Layout) MayHaveFailed() string {
	if l.Values.Failed == "" && l.LastError != nil {
		return l.unpublished()
	}
	return l.Failed()
}

// Pending returns the condition of rows that wait to be published.
func (l *Layout) Pending() string {
	if l.Values.Failed == "" && l.LastError != nil {
		return l.unpublished() + " AND COALESCE(" + Quoted(l.LastError) + ", '') = ''"
	}
	return l.unpublished()
}

func (l *Layout) unpublished() string {
	switch {
	case l.Status != nil:
		return l.StatusIs(l.Values.Pending)
	case l.PublishedAt != nil:
		return Quoted(l.PublishedAt) + " IS NULL"
	}
	return "TRUE"
}

// SetPublished returns the assignments that mark a row as published.
func (l *Layout) SetPublished() string {
	var set []string
	if l.Status != nil {
		set = append(set, l.StatusIs(l.Values.Published))
	}
	if l.PublishedAt != nil {
		set = append(set, Quoted(l.PublishedAt)+" = "+l.QuickNow(l.PublishedAt))
	}
	return l.assignments(set)
}

// SetFailed returns the assignments that mark a row as failed and count the attempt. It needs RecordsFailure.
func (l *Layout) SetFailed(message string) string {
	var set []string
	if l.Values.Failed != "" {
		set = append(set, l.StatusIs(l.Values.Failed))
	}
	if l.Attempts != nil {
		set = append(set, fmt.Sprintf("%s = COALESCE(%[1]s, 0) + 1", Quoted(l.Attempts)))
	}
	if l.LastError != nil {
		set = append(set, Quoted(l.LastError)+" = "+TextLiteral(ErrorText(message, capacity(l.LastError))))
	}
	return l.assignments(set)
}

// assignments adds the columns that the server would otherwise set to the session's time, which is UTC. One in the
// primary key keeps its value, because the key ties a row to its record.
func (l *Layout) assignments(set []string) string {
	for _, c := range l.Touched {
		if c.PrimaryKey {
			set = append(set, Quoted(c)+" = "+Quoted(c))
		} else if c != l.PublishedAt {
			set = append(set, Quoted(c)+" = "+l.QuickNow(c))
		}
	}
	return strings.Join(set, ", ")
}

// ErrorText shortens a message and makes it ASCII, so that a column of any character set accepts it.
func ErrorText(message string, limit int) string {
	message = strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, message)
	return strings.Clone(message[:min(len(message), limit, MaxErrorLength)])
}

// Now returns the current time for a column. A DATETIME gets the table's time zone, as from the application.
func (l *Layout) Now(c *event.Column) string {
	switch {
	case c.Type == event.ColumnTimestamp:
		return "NOW(6)"
	case l.zone != nil: // the server may have no time zone tables
		_, offset := time.Now().In(l.zone).Zone()
		return shiftedNow(offset)
	}
	return "CONVERT_TZ(NOW(6), '+00:00', " + l.serverZone + ")"
}

// QuickNow is like Now, but spares the server a conversion for each row if ReadOffset has just run.
func (l *Layout) QuickNow(c *event.Column) string {
	if c.Type == event.ColumnTimestamp || !l.offset.usable() {
		return l.Now(c)
	}
	return shiftedNow(l.offset.seconds)
}

func shiftedNow(seconds int) string {
	if seconds == 0 {
		return "NOW(6)"
	}
	return fmt.Sprintf("(NOW(6) + INTERVAL %d SECOND)", seconds)
}

// Assign joins the assignments of a lease for an UPDATE of the table. Columns with ON UPDATE keep their values, which
// may be those of the record or give the order of the rows.
func (l *Layout) Assign(set ...string) string {
	for _, c := range l.Touched {
		set = append(set, Quoted(c)+" = "+Quoted(c))
	}
	return strings.Join(set, ", ")
}
