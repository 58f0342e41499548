package outbox

import (
	"crypto/rand"
	"time"
)

const (
	// keyAlphabet is that of base32, in the order of VARBINARY, utf8mb4_bin and the servers' default collations. RFC 4648
	// puts the digits last, so a step from Z to 2 would go backwards in the index.
	keyAlphabet = "234567ABCDEFGHIJKLMNOPQRSTUVWXYZ"

	keyTimeLength   = 10 // 50 bits of Unix milliseconds, enough for 35,000 years
	keyRandomLength = 16 // 80 bits
)

// newKey returns an idempotency key that sorts after those of earlier milliseconds. Inserts and deletes then touch only
// the ends of the unique index, whereas random keys need all of it in the buffer pool. The random part alone keeps keys
// unique, so a clock that goes back costs only locality.
func newKey(now time.Time) string {
	const base = uint64(len(keyAlphabet))

	var prefix [keyTimeLength]byte
	millis := uint64(max(now.UnixMilli(), 0))
	for i := len(prefix) - 1; i >= 0; i-- {
		prefix[i] = keyAlphabet[millis%base]
		millis /= base
	}

	return string(prefix[:]) + rand.Text()[:keyRandomLength]
}
