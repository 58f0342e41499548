package problem

// This file has the steps that several packages advise.

// RepublishStep returns the step that replaces a checkpoint without skipping rows. before starts its text.
func RepublishStep(before string) Step {
	return Run(Publish, before+"publish everything in the binlogs again with", "outbox-relay checkpoint set ''").
		Restarting()
}

// GrantsStep returns the step for a missing privilege.
func GrantsStep() Step {
	return Run(Fix, "to print the privileges that the relay needs, run", "outbox-relay config grants")
}
