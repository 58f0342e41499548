package fromdebezium_test

import (
	"strings"
	"testing"
)

// The name locates the relay's checkpoint and lease, so translating a connector again must give the same name.
func TestPinnedShortenedNames(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 48)
	expect(t, long, translated(t, with("name="+long)).Name)
	expect(t, "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-0174235d", translated(t, with("name="+long+"1")).Name)
	expect(t, "c2415a64", translated(t, with("name=заказы")).Name)
}
