package verify

import (
	"reflect"
	"testing"
)

func TestEveryFactOutlastsASort(t *testing.T) {
	t.Parallel()
	for bit := range 8 * reflect.TypeFor[facts]().Size() {
		var before, after entry
		before.unpack(1 << bit)
		after.decode(before.encode(nil))

		if after.facts != before.facts || after.facts == (facts{}) {
			t.Errorf("bit %d: %+v has become %+v", bit, before.facts, after.facts)
		}
	}
}
