package e2e

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
)

var (
	firstName  = rand.Uint32() // keeps processes apart that share servers
	namesGiven atomic.Uint32
)

// nameSuffix returns six hex digits that this process has not used in a name. It counts instead of drawing, because
// hundreds of sites use one Kafka, and two random suffixes of this length would sometimes be equal.
func nameSuffix() string {
	return fmt.Sprintf("%06x", (firstName+namesGiven.Add(1))%(1<<24))
}
