package problem

// This file has the steps that several packages put into their problems and errors, so that the wording is the same.

// RepublishStep returns the step that replaces an unusable checkpoint with an empty position. The relay then publishes
// everything in the binlogs again, which causes duplicates but skips no rows. before is prepended to the step's text.
func RepublishStep(before string) Step {
	return Run(Publish, before+"publish everything in the binlogs again with", "outbox-relay checkpoint set ''").
		Restarting()
}

// GrantsStep returns the step for a missing MySQL privilege. It prints the privileges that the relay needs.
func GrantsStep() Step {
	return Run(Fix, "to print the privileges that the relay needs, run", "outbox-relay config grants")
}
