package shop

import "cmp"

// Renamed is the other name of the Orchestrated flow's saga.
const Renamed = "checkout"

// Release stands for a version of a service's code, so that a scenario can deploy one. The zero value starts the usual
// sagas, and can finish those of every other release.
type Release struct {
	// SagaName is the name under which the order service starts Orchestrated sagas: that of the flow, or Renamed.
	SagaName string
	// OneName leaves out the orchestrator of the other name.
	OneName bool
	// PackingStep adds the step PackParcel to new sagas.
	PackingStep bool
	// NoPacking leaves that step's operation out of the inventory service.
	NoPacking bool
}

// sagaName returns the name under which a flow's sagas start.
func (r Release) sagaName(flow Flow) string {
	if flow == Orchestrated {
		return cmp.Or(r.SagaName, string(flow))
	}
	return string(flow)
}
