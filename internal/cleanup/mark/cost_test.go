package mark

import (
	"strings"
	"testing"
)

func TestMinimalRowImageIsOfferedForLargeRowsWhereItIsAllowed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		size          int
		version, want string
		offered       bool
	}{
		{4000, "8.4.2", "twice, which adds about 8.0 kB", true},
		{500, "11.8.2-MariaDB", "1.0 kB", true},
		{4000, "8.0.31-google", "8.0 kB", false},
		{200, "8.4.2", "0.4 kB", false},
	} {
		got := costText(c.size, c.version)
		if !strings.Contains(got, c.want) || strings.Contains(got, "minimal_row_image") != c.offered {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
