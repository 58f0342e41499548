package saga

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"reflect"

	"outbox-relay/kit/internal/callback"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/outbox"
)

// Start writes a saga and its first command to tx, which must be rolled back after an error. It returns false and
// changes nothing if the correlation id already has a saga of this Config.Name. The id has up to 128 bytes and must
// never be reused. Data is sent with every command, as up to 128 KiB of JSON.
func (o *Orchestrator) Start(ctx context.Context, tx *sql.Tx, correlationID string, data any) (bool, error) {
	return o.StartWith(ctx, tx, correlationID, data)
}

// StartWith is Start for the transaction of another library, as outbox.Writer.InsertWith takes it. Config.OnChange gets
// the *sql.Tx inside. For that, a wrapper must hold it in a field named Tx, as those of sqlx and GORM do.
func (o *Orchestrator) StartWith(ctx context.Context, tx outbox.Execer, correlationID string, data any) (bool, error) {
	if _, ok := tx.(driver.Tx); !ok {
		return false, fmt.Errorf("saga: %T is not a transaction; begin one, and write the change and its saga to it", tx)
	}
	inner, ok := unwrap(tx)
	if !ok && o.config.OnChange != nil {
		return false, fmt.Errorf("saga: OnChange needs a *sql.Tx, and %T has none in a field Tx; pass it to Start", tx)
	}
	err := sqlutil.CheckText("saga: the correlation id", correlationID, maxIDBytes)
	if err != nil {
		return false, err
	}
	s := &Instance{CorrelationID: correlationID}
	if s.Data, err = encode("the data", data, maxDataBytes); err != nil {
		return false, err
	}
	if s.Steps, err = o.plan(s.Data); err != nil {
		return false, err
	}
	if s.State = Completed; len(s.Steps) > 0 {
		s.begin(0, Running)
	}
	if inserted, err := o.insert(ctx, tx, s); !inserted {
		return false, err
	}
	if s.State == Running {
		if err := o.send(ctx, tx, s); err != nil {
			return false, err
		}
	}
	err = o.notify(ctx, inner, s)
	return err == nil, err
}

// unwrap follows the fields named Tx to a *sql.Tx. The kit does not import the libraries that define the wrappers.
func unwrap(wrapper any) (*sql.Tx, bool) {
	const maxDepth = 8
	for range maxDepth {
		if tx, ok := wrapper.(*sql.Tx); ok {
			return tx, true
		}
		value := reflect.Indirect(reflect.ValueOf(wrapper))
		if value.Kind() != reflect.Struct {
			break
		}
		field, ok := value.Type().FieldByName("Tx")
		if !ok {
			break
		}
		inner, err := value.FieldByIndexErr(field.Index)
		if err != nil || !inner.CanInterface() {
			break
		}
		wrapper = inner.Interface()
	}
	return nil, false
}

// plan returns the steps whose conditions hold.
func (o *Orchestrator) plan(data json.RawMessage) (steps []Progress, err error) {
	for _, step := range o.config.Steps {
		wanted := true
		if condition := o.config.When[step.Action]; condition != nil {
			err := callback.Call("it", func() (err error) {
				wanted, err = condition(data)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("saga: the condition of %s: %w", step.Action, err)
			}
		}
		if wanted {
			steps = append(steps, Progress{Step: step, State: Pending})
		}
	}
	return steps, nil
}
