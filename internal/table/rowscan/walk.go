package rowscan

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Walk divides a table into windows: ranges of an index that one statement reads in a moment, however few of their rows
// match. It works on any session, and holds nothing on the server between its statements.
type Walk struct {
	Plan *Plan // with an index, except for Each
	// Bounds are SQL conditions for which that index has ranges. They may change between two calls of Step.
	Bounds []string
	// The walk covers After < key <= Until. An empty key sets no bound.
	After, Until json.RawMessage
	Meter        *Meter // may be nil

	pace pace
	// whole makes all remaining rows one window, because something else bounds its statements.
	whole   bool
	once    bool     // a timeout is an error, because a smaller window would not help
	current *extent  // nil until the end of the current window is known
	planned []extent // the next windows, if they are known
	done    bool
}

// extent is where a window ends.
type extent struct {
	end  json.RawMessage // nil for the last window
	rows int
}

// Window is a range of a Walk.
type Window struct {
	plan       *Plan
	conditions []string
	allNull    bool // the first column of the key is NULL in all of its rows
}

// From returns the FROM and WHERE clauses for the rows of the window that meet some more conditions.
func (w Window) From(conditions ...string) string {
	return w.plan.from() + where(slices.Concat(conditions, w.conditions))
}

// Step calls use with the current window. If the server ends a statement because of its time limit, Step calls use
// again with a smaller window that has the same beginning.
func (w *Walk) Step(ctx context.Context, c *mysqlconn.Conn, use func(Window) error) error {
	return w.attempt(c, func() error {
		window, err := w.window(ctx, c)
		if err != nil {
			return err
		}
		return use(window)
	})
}

// Advance moves past the window of the last Step, and reports whether another follows.
func (w *Walk) Advance() bool {
	passed := w.current
	w.current = nil
	if passed.end == nil {
		w.done = true
		return false
	}
	w.After = passed.end
	w.Meter.add(passed.rows)
	return true
}

// attempt calls work until the server does not end it for taking too long.
func (w *Walk) attempt(c *mysqlconn.Conn, work func() error) error {
	for {
		began := time.Now()
		err := c.FailingTimeouts(work)
		if err == nil {
			w.pace.succeeded(time.Since(began))
			return nil
		}
		if !mysqlconn.TimedOut(err) || w.once || !w.pace.timedOut(c) {
			return err
		}
		w.current, w.planned = nil, nil
	}
}

// window returns what remains of the current window.
func (w *Walk) window(ctx context.Context, c *mysqlconn.Conn) (Window, error) {
	if err := w.Meter.estimate(ctx, c, Window{plan: w.Plan, conditions: w.Bounds}); err != nil {
		return Window{}, err
	}
	if err := w.planMixed(ctx, c); err != nil {
		return Window{}, err
	}

	switch {
	case w.current != nil:
	case w.whole:
		w.current = &extent{}
	case len(w.planned) > 0:
		w.current, w.planned = &w.planned[0], w.planned[1:]
	default:
		end, err := w.keyAt(ctx, c, w.pace.rows())
		if err != nil {
			return Window{}, err
		}
		w.current = &extent{end, w.pace.rows()}
	}
	if w.current.end == nil {
		return w.between(w.Until)
	}
	return w.between(w.current.end)
}

func (w *Walk) between(until json.RawMessage) (Window, error) {
	keys, err := w.Plan.Between(w.After, until)
	last, _ := bounds(w.Plan.key, until) // nil without an end
	return Window{plan: w.Plan, conditions: slices.Concat(w.Bounds, keys), allNull: len(last) > 1 && last[0].null}, err
}

// keyAt returns the key of remaining row number n, counted from 1, or nil if fewer remain.
func (w *Walk) keyAt(ctx context.Context, c *mysqlconn.Conn, n int) (json.RawMessage, error) {
	rest, err := w.between(nil)
	if err != nil {
		return nil, err
	}
	// In the WHERE, Until would be compared twice for each row. With a collation that takes longer than reading them.
	within, err := w.Plan.Between(nil, w.Until)
	if err != nil {
		return nil, err
	}
	clauses := where(rest.conditions) + w.Plan.order("") + " LIMIT 1 OFFSET " + strconv.Itoa(n-1)
	return w.Plan.selectKey(ctx, c, clauses, within...)
}

// ErrStop ends Walk.Each early. Each then returns nil.
var ErrStop = errors.New("stop the walk")

// Each calls use with the FROM and WHERE clauses of each window, for the rows that meet the conditions. A call that
// fails with a timeout is repeated as by Step. The windows come in key order if the plan has an index. If another index
// finds the rows at once, there is only one window.
func (w *Walk) Each(ctx context.Context, c *mysqlconn.Conn, conditions []string, use func(from string) error) error {
	w.Meter.begin(0)
	defer w.Meter.begin(0)
	err := w.each(ctx, c, conditions, use)
	if errors.Is(err, ErrStop) {
		return nil
	}
	return err
}

func (w *Walk) each(ctx context.Context, c *mysqlconn.Conn, conditions []string, use func(from string) error) error {
	if w.Plan.index == "" {
		all, err := w.between(w.Until)
		if err != nil {
			return err
		}
		conditions = slices.Concat(conditions, all.conditions)
		*w = Walk{Plan: w.Plan.byKey(), Meter: w.Meter}
	}
	if len(conditions) > 0 {
		if used, err := w.useShortcut(ctx, c, conditions, use); used {
			return err
		}
	}
	for {
		err := w.Step(ctx, c, func(window Window) error { return use(window.From(conditions...)) })
		if err != nil || !w.Advance() {
			return err
		}
	}
}

// useShortcut calls use once for all rows, if an index leads to them. It reports false if they need a walk.
func (w *Walk) useShortcut(
	ctx context.Context, c *mysqlconn.Conn, conditions []string, use func(from string) error,
) (bool, error) {
	all, err := w.between(w.Until)
	if err != nil {
		return true, err
	}
	if all.plan, err = w.Plan.shortcut(ctx, c, slices.Concat(conditions, all.conditions)); all.plan == nil {
		return err != nil, err
	}
	err = c.FailingTimeouts(func() error { return use(all.From(conditions...)) })
	return !mysqlconn.TimedOut(err), err
}

// Count returns how many rows of a table meet an SQL condition, or limit if there are more. m may be nil. A table
// without a key has no windows, so it is read in one statement.
func Count(
	ctx context.Context, c *mysqlconn.Conn, t *catalog.Table, condition string, limit int, m *Meter,
) (int, error) {
	total := 0
	count := func(from string) error {
		text, err := c.Query(ctx, responseTimeout,
			fmt.Sprintf("SELECT COUNT(*) FROM (SELECT 1%s LIMIT %d) counted", from, limit-total))
		if err != nil {
			return err
		}
		n, err := strconv.Atoi(text)
		total += n
		if total == limit {
			return ErrStop
		}
		return err
	}
	err := Search(ctx, c, t, condition, m, count)
	return total, err
}

// Search is Walk.Each for a whole table and one condition. m may be nil.
func Search(
	ctx context.Context, c *mysqlconn.Conn, t *catalog.Table, condition string, m *Meter, use func(from string) error,
) error {
	conditions := []string{"(" + condition + "\n)"} // the line break ends a comment
	plan, err := PlanOf(t, "")
	if err == nil {
		return (&Walk{Plan: plan, Meter: m}).Each(ctx, c, conditions, use)
	}
	err = use(tableOf(t).from() + where(conditions))
	if errors.Is(err, ErrStop) {
		return nil
	}
	return err
}

// QueryUncommitted is Conn.Query for a statement that also sees the rows of open transactions. c must have the default
// isolation level of mysqlsession, and has it again afterwards.
func QueryUncommitted(ctx context.Context, c *mysqlconn.Conn, statement string) (string, error) {
	const setLevel = "SET SESSION TRANSACTION ISOLATION LEVEL "
	if _, err := c.Rows(ctx, responseTimeout, setLevel+"READ UNCOMMITTED"); err != nil {
		return "", err
	}
	text, err := c.Query(ctx, responseTimeout, statement)
	if _, restored := c.Rows(ctx, responseTimeout, setLevel+"REPEATABLE READ"); err == nil {
		err = restored
	}
	return text, err
}
