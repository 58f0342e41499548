package mark

// MisfitError means that the columns of a table do not fit its settings.
type MisfitError struct {
	Cause, Remedy string
}

// Misfit returns a *MisfitError.
func Misfit(cause, remedy string) error { return &MisfitError{Cause: cause, Remedy: remedy} }

func (e *MisfitError) Error() string { return e.Cause + "; " + e.Remedy }
