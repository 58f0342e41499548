package main

import (
	"fmt"
	"time"
)

// A hypervisor can give a virtual machine's cores to another machine for minutes on end. Even the direct writer then
// has ten times its usual p99, so the figures say nothing about the contestants. Linux counts that time as "steal". A
// measurement is repeated because of that count alone, and never because of its result.
const (
	// maxSteal is the part of a core that the hypervisor may take during a measurement. A part of 1% could decide a p99.
	maxSteal = 0.005
	// stealAttempts limits the repetitions. The last attempt counts in any case, and the table shows its steal.
	stealAttempts = 12
)

// untilUndisturbed calls measure until the hypervisor has left the cores alone, and returns the part of a core that the
// hypervisor took during the last call. stolen returns the steal time so far.
func untilUndisturbed(stolen func() (time.Duration, error), measure func() (time.Duration, error)) (float64, error) {
	for attempt := 1; ; attempt++ {
		before, err := stolen()
		if err != nil {
			return 0, err
		}
		length, err := measure()
		if err != nil {
			return 0, err
		}
		after, err := stolen()
		if err != nil {
			return 0, err
		}

		steal := (after - before).Seconds() / length.Seconds()
		if steal <= maxSteal || attempt == stealAttempts {
			return steal, nil
		}
		say(fmt.Sprintf("measuring again: the hypervisor took %.1f%% of a core", 100*steal))
	}
}

// hostSteal returns the steal time of all cores since the machine started.
func hostSteal() (time.Duration, error) {
	host, err := readHostCPU(nil)
	return host.stolen, err
}
