package sandbox

import (
	"flag"
	"os"
	"runtime/debug"
	"strconv"
)

// MostlyWaits lets n tests run at once, where Go allows one for each processor. It is for the TestMain of a package
// whose tests without servers wait for timeouts. It does nothing if servers are on, or if -parallel is given.
func MostlyWaits(n int) {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })

	if !given && serversOff() {
		_ = flag.Set("test.parallel", strconv.Itoa(n)) // any number is valid
	}
}

// CollectLessOften is for the TestMain of a package whose tests make much garbage on a small heap. Unlike GOGC, which
// overrides it, it does not reach the relays that the tests start and measure.
func CollectLessOften() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}
