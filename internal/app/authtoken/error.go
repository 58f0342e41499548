package authtoken

// Error is a failure to obtain a token. It holds no secret.
type Error struct {
	setting string
	err     error
}

func (e *Error) Error() string { return e.err.Error() }
func (e *Error) Unwrap() error { return e.err }

// Setting names what the operator should check.
func (e *Error) Setting() string { return e.setting }
