package debezium

// arena hands out the memory for one document, and reuses that memory for the next one.
type arena[T any] struct{ block []T }

// maxBlock bounds the elements that an arena keeps between documents.
const maxBlock = 4096

// take returns n zero elements, which are valid until reset.
func (a *arena[T]) take(n int) []T {
	if n > maxBlock/8 {
		return make([]T, n)
	}
	if len(a.block)+n > cap(a.block) {
		a.block = make([]T, 0, min(2*(cap(a.block)+n), maxBlock))
	}
	from := len(a.block)
	a.block = a.block[:from+n]
	return a.block[from : from+n : from+n]
}

func (a *arena[T]) reset() {
	clear(a.block)
	a.block = a.block[:0]
}
