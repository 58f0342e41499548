//go:build !race

package schemaregistry

import "testing"

// The race detector adds allocations of its own, so this file is not built with it.

// Not parallel: allocations of other tests would count.
func TestUsualPayloadsDoNotAllocate(t *testing.T) {
	for format, schema := range map[Format]string{Avro: orderAvro, JSONSchema: orderJSONSchema} {
		if n := testing.AllocsPerRun(100, encoding(t, format, schema, order(3))); n != 0 {
			t.Errorf("%s: %v allocations for each record", format, n)
		}
	}
}
