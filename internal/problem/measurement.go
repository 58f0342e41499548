package problem

// Measurement says whether a background check has a current result. Without one, the check reports no problem, which
// must not be mistaken for good news. A reload, for example, starts every check again. The values are ordered, so
// min combines two checks.
type Measurement int

const (
	// Due means that the result is expected within seconds, so the status is incomplete until then.
	Due Measurement = iota
	// Unmeasured means that the result may take minutes, or that the check has failed. That is usual after a start, so
	// the status is incomplete only if the check has reported a problem before.
	Unmeasured
	// Measured means that the check has reported every problem that it can find.
	Measured
)

// MeasuredIf returns Measured if hasResult is true, and otherwise Unmeasured.
func MeasuredIf(hasResult bool) Measurement {
	if hasResult {
		return Measured
	}
	return Unmeasured
}
