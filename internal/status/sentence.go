package status

import (
	"errors"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
)

// advisedError is an error whose text already includes the advice of its cause. A halt is such an error.
type advisedError interface {
	error
	IncludesAdvice()
}

// Sentence returns the text of err, followed by the checkpoint store's advice if there is any.
func Sentence(err error) string {
	if err == nil {
		return ""
	}
	advised, ok := errors.AsType[advisedError](err)
	hasHint := ok && storeHint(advised) != ""
	if hint := storeHint(err); hint != "" && !hasHint {
		return problem.Join(err.Error(), hint)
	}
	return err.Error()
}

func storeHint(err error) string {
	if c, ok := errors.AsType[*checkpoint.Error](err); ok {
		return c.Steps.Line()
	}
	return ""
}
