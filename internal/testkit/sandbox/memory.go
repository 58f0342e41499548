package sandbox

import (
	"fmt"
	"os"
	"strings"
)

// PeakMemory returns the largest resident size that a running process has had (VmHWM in proc(5)), in bytes. Benchmarks
// report this figure, because operators see it too. It needs Linux.
func PeakMemory(pid int) (int, error) {
	peak, _, err := readMemory(pid)
	return peak, err
}

// PeakDataMemory returns PeakMemory without the resident pages of the program's binary. Put a tight limit only on this
// figure. The binary's share does not depend on what the program reads, and it differs by several MiB between two runs
// of the same program, because Linux also maps neighbouring pages that happen to be in the page cache.
func PeakDataMemory(pid int) (int, error) {
	peak, binary, err := readMemory(pid)
	return peak - binary, err
}

func readMemory(pid int) (peak, binary int, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	return parseMemory(string(status))
}

// parseMemory returns VmHWM and RssFile from the text of /proc/<pid>/status, in bytes.
func parseMemory(status string) (peak, binary int, err error) {
	for field, kib := range map[string]*int{"VmHWM": &peak, "RssFile": &binary} {
		_, rest, _ := strings.Cut(status, "\n"+field+":")
		if _, err := fmt.Sscan(rest, kib); err != nil {
			return 0, 0, fmt.Errorf("no %s, so the process has ended: %w", field, err)
		}
	}
	return peak << 10, binary << 10, nil
}
