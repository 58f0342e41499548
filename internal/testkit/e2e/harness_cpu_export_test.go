package e2e

// CPUOf returns the processor time that a process has used.
var CPUOf = cpuOf
