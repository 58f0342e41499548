package mark

import (
	"errors"

	"outbox-relay/internal/problem"
)

// Misfit returns the error of a table whose columns do not fit its settings.
func Misfit(cause, remedy string) error { return problem.Wrap(errors.New(cause), problem.Do(remedy)) }
