package rowscan

import (
	"strconv"
	"testing"
)

func TestConsecutiveIDsBecomeARange(t *testing.T) {
	ids := []RowID{"-1", "3", "4"}
	for id := 10; id <= 90; id++ {
		if id != 50 {
			ids = append(ids, RowID(strconv.Itoa(id)))
		}
	}
	ids = append(ids, "18446744073709551615", "0")
	const want = "(id BETWEEN 10 AND 48 OR id BETWEEN 51 AND 89 OR id IN (-1,3,4,49,90,18446744073709551615,0))"
	if got := amongIntegers("id", ids); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
