package problem

// This file has the steps that several packages advise.

// Republish returns the step that replaces a checkpoint without skipping rows. before starts its text.
func Republish(before string) Step {
	return Run(Publish, before+"publish everything in the binlogs again with", "outbox-relay checkpoint set ''").
		Restarting()
}

// Grants returns the step for a missing privilege.
func Grants() Step {
	return Run(Fix, "to print the privileges that the relay needs, run", "outbox-relay config grants")
}
