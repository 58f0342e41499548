package conn

import (
	"strings"
	"testing"
)

func TestARotationStartsAtAResponsiveAddressAndReachesAll(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ timedOut, want string }{
		{"", "abca"},
		{"a", "bcab"},
		{"b", "abca"},
		{"ab", "cabc"},
		{"abc", "abca"},
	} {
		suffix := ".rotation-" + c.timedOut + ".invalid:9092"
		for _, host := range c.timedOut {
			timeouts{addr: string(host) + suffix}.grow()
		}

		var r Rotation
		var got strings.Builder
		for range c.want {
			got.WriteByte(r.Current([]string{"a" + suffix, "b" + suffix, "c" + suffix})[0])
			r.Advance()
		}
		if got.String() != c.want {
			t.Errorf("after timeouts of %q, the order is %s, want %s", c.timedOut, &got, c.want)
		}
	}
}
