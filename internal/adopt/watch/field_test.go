package watch

import "testing"

func BenchmarkHashText(b *testing.B) {
	const line = `{"sku": "SKU-0-54321", "price": 19.99, "quantity": 2}`
	const lines = `"lines": [` + line + ", " + line + ", " + line + "]"
	const customer = `"customer": {"name": "Customer number 54321", "email": "c54321@example.com"}`
	for _, c := range [][2]string{
		{"json-column", `{"id": 54321, "kind": "k100", ` + lines + `, "total": 55555.56, ` + customer + "}"},
		{"other-order", `{"id": 54321, "kind": "k100", ` + customer + `, "total": 55555.56, ` + lines + "}"},
	} {
		b.Run(c[0], func(b *testing.B) {
			payload := []byte(c[1])
			b.ReportAllocs()
			for b.Loop() {
				hashText(payload)
			}
		})
	}
}
