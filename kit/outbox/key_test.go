package outbox

import (
	"regexp"
	"testing"
	"time"
)

func TestKeyFormat(t *testing.T) {
	format := regexp.MustCompile(`^[A-Z2-7]{26}$`)
	for _, c := range []struct {
		name   string
		millis int64
		prefix string
	}{
		{"before 1970", -1, "2222222222"},
		{"zero", 0, "2222222222"},
		{"last digit", 5, "2222222227"},
		{"first letter", 6, "222222222A"},
		{"last letter", 31, "222222222Z"},
		{"carry", 32, "2222222232"},
		{"before a long carry in 2039", 1<<41 - 1, "23ZZZZZZZZ"},
		{"after that carry", 1 << 41, "2422222222"},
		{"last millisecond", 1<<50 - 1, "ZZZZZZZZZZ"},
	} {
		key := newKey(time.UnixMilli(c.millis))
		if !format.MatchString(key) || key[:keyTimeLength] != c.prefix {
			t.Errorf("%s: got %q, want %s with the prefix %s", c.name, key, format, c.prefix)
		}
	}
}

// Go compares strings by their bytes, as the column does.
func TestKeyGrowsAcrossCarries(t *testing.T) {
	for position := range keyTimeLength {
		for digit := int64(1); digit < 32; digit++ {
			millis := digit << (5 * position)
			before, after := newKey(time.UnixMilli(millis-1)), newKey(time.UnixMilli(millis))
			if before >= after {
				t.Errorf("at %d ms: %s does not sort after %s", millis, after, before)
			}
		}
	}
}

// The chance that 2,000 sound keys miss a character in some position is below 1e-24.
func TestKeyHas80RandomBits(t *testing.T) {
	const count = 2000
	keys := map[string]bool{}
	for range count {
		keys[newKey(time.UnixMilli(0))] = true
	}
	if len(keys) != count {
		t.Errorf("%d of %d keys in one millisecond are distinct", len(keys), count)
	}

	for position := 10; position < 26; position++ {
		seen := map[byte]bool{}
		for key := range keys {
			seen[key[position]] = true
		}
		if len(seen) != 32 {
			t.Errorf("position %d takes %d characters, want 32", position, len(seen))
		}
	}
}

func TestKeyOfAnEventStartsWithTheTime(t *testing.T) {
	before := newKey(time.Now().Add(-time.Minute))
	values, err := Writer{}.values(t.Context(), Event{AggregateType: "order", AggregateID: "1", Type: "Placed"})
	if err != nil {
		t.Fatal(err)
	}
	after := newKey(time.Now().Add(time.Minute))

	key, _ := values[4].(string)
	if key <= before || key >= after {
		t.Errorf("got %q, want a key between %s and %s", key, before, after)
	}
}
