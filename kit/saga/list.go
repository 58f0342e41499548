package saga

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/kit/internal/txn"
)

const maxListed = 10_000

var (
	sagaStates = []State{Running, Completed, Failed, Compensating, Compensated, CompensationFailed}
	openStates = slices.DeleteFunc(slices.Clone(sagaStates), State.Ended)
)

// Filter selects sagas. The zero value selects the 100 oldest that have not ended.
type Filter struct {
	// States defaults to those that are not final.
	States []State
	// OlderThan is the least time since the start.
	OlderThan time.Duration
	// Limit is at most 10,000. The default is 100.
	Limit int
}

// Summary is a saga in a list.
type Summary struct {
	CorrelationID string
	State         State
	// Age is the time since the start, by MySQL's clock.
	Age time.Duration
	// Action names the current step, or the last one if the saga has ended.
	Action string
	// LastError is that step's last error, or else that of the step which kept the saga from completing.
	LastError string
}

// List returns sagas, oldest first. It takes no locks, and reads at most Limit sagas of each state.
func (o *Orchestrator) List(ctx context.Context, filter Filter) ([]Summary, error) {
	if filter.Limit < 0 || filter.Limit > maxListed {
		return nil, fmt.Errorf("saga: Limit must be 0 to %d, not %d", maxListed, filter.Limit)
	}
	if len(filter.States) == 0 {
		filter.States = openStates
	}
	limit := fmt.Sprint(cmp.Or(filter.Limit, 100))

	// The index by_state orders the sagas by age only within one state. With "state IN (...)", the server would read and
	// sort every saga of those states, so each state gets its own SELECT, which stops after one page.
	var pages []string
	var args []any
	for _, state := range slices.Compact(slices.Sorted(slices.Values(filter.States))) {
		if !slices.Contains(sagaStates, state) {
			return nil, fmt.Errorf("saga: %.40q is not one of the states %v", state, sagaStates)
		}
		pages = append(pages, `(SELECT saga, correlation_id, state, current_step, reason, created_at FROM saga_instances
			WHERE saga = ? AND state = ? AND created_at <= UTC_TIMESTAMP(6) - INTERVAL ? MICROSECOND
			ORDER BY created_at LIMIT `+limit+`)`)
		args = append(args, o.config.Name, state, filter.OlderThan.Microseconds())
	}

	var list []Summary
	err := txn.Query(ctx, o.config.DB, func(row *sql.Rows) error {
		var s Summary
		var stepError, cause, reason []byte
		err := row.Scan(&s.CorrelationID, &s.State, &s.Age, &s.Action, &stepError, &cause, &reason)
		s.LastError = cmp.Or(string(stepError), string(cause), string(reason))
		list = append(list, s)
		return err
	}, `SELECT i.correlation_id, i.state, TIMESTAMPDIFF(MICROSECOND, i.created_at, UTC_TIMESTAMP(6)) * 1000,
			COALESCE(s.action, ''), CAST(s.last_error AS BINARY),
			(SELECT CAST(f.last_error AS BINARY) FROM saga_steps f WHERE f.saga = i.saga
				AND f.correlation_id = i.correlation_id AND f.state <> 'PENDING' ORDER BY f.step DESC LIMIT 1),
			CAST(i.reason AS BINARY)
		FROM (SELECT * FROM (`+strings.Join(pages, " UNION ALL ")+`) pages ORDER BY created_at LIMIT `+limit+`) i
		LEFT JOIN saga_steps s ON s.saga = i.saga AND s.correlation_id = i.correlation_id AND s.step = i.current_step
		ORDER BY i.created_at`, args...)
	if err != nil {
		return nil, err
	}
	return list, nil
}

// Oldest returns the age of the oldest saga that has not ended, or 0. Export it as a gauge, and alert on it: a saga
// that is stuck at a step without a compensation, or after its point of no return, stays RUNNING.
func (o *Orchestrator) Oldest(ctx context.Context) (age time.Duration, err error) {
	err = txn.Query(ctx, o.config.DB, func(row *sql.Rows) error { return row.Scan(&age) }, `
		SELECT COALESCE(TIMESTAMPDIFF(MICROSECOND, MIN(created_at), UTC_TIMESTAMP(6)), 0) * 1000
		FROM saga_instances WHERE saga = ? AND deadline IS NOT NULL`, o.config.Name)
	return age, err
}

// Counts returns the number of sagas in each of the six states, including zeros. It reads every saga.
func (o *Orchestrator) Counts(ctx context.Context) (map[State]int64, error) {
	return o.count(ctx, sagaStates)
}

// OpenCounts is Counts for the three states that are not final. It reads no saga that has ended.
func (o *Orchestrator) OpenCounts(ctx context.Context) (map[State]int64, error) {
	return o.count(ctx, openStates)
}

func (o *Orchestrator) count(ctx context.Context, states []State) (map[State]int64, error) {
	counts := map[State]int64{}
	args := []any{o.config.Name}
	for _, state := range states {
		args = append(args, state)
		counts[state] = 0
	}
	err := txn.Query(ctx, o.config.DB, func(row *sql.Rows) error {
		var state State
		var n int64
		err := row.Scan(&state, &n)
		counts[state] = n
		return err
	}, `SELECT state, COUNT(*) FROM saga_instances
		WHERE saga = ? AND state IN (`+strings.Repeat(",?", len(states))[1:]+`) GROUP BY state`, args...)
	if err != nil {
		return nil, err
	}
	return counts, nil
}
