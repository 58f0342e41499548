package mysqlsession

import (
	"context"
	"errors"
)

// Target describes the connection that a password is wanted for. An IAM token is valid for one address only.
type Target struct {
	Address     string // as configured, not resolved
	TLSRequired bool
}

type targetKey struct{}

// WithTarget returns the context for a call of a login's password function.
func WithTarget(ctx context.Context, t Target) context.Context {
	return context.WithValue(ctx, targetKey{}, t)
}

// TargetOf returns the zero Target if ctx has none.
func TargetOf(ctx context.Context) Target {
	t, _ := ctx.Value(targetKey{}).(Target)
	return t
}

// PasswordSetting names what to check after a password function failed: what the error names, or else usual.
func PasswordSetting(err error, usual string) string {
	var named interface{ Setting() string }
	if errors.As(err, &named) {
		return named.Setting()
	}
	return usual
}
