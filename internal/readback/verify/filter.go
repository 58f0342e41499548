package verify

// filterWords makes a rowFilter 128 KiB.
const filterWords = 1 << 14

// filterRows is how many rows fill a rowFilter so far that it costs more than it saves.
const filterRows = filterWords * 16

// rowFilter is a Bloom filter of the hashes by which rows are joined with records. It never rejects a record that a row
// needs. The more rows it has, the fewer others it rejects. The zero value is empty.
type rowFilter struct {
	words []uint64
	forms []entry
	rows  int
}

func filterBits(hash uint64) (word, mask uint64) {
	return hash % filterWords, 1<<(hash>>58) | 1<<(hash>>52&63)
}

// add adds a row in all its forms.
func (f *rowFilter) add(row *entry) {
	f.rows++
	if f.rows > filterRows {
		return
	}
	if f.words == nil {
		f.words = make([]uint64, filterWords)
	}
	if len(row.forms) == 0 {
		f.addForm(row)
		return
	}
	f.forms = row.appendForms(f.forms[:0])
	for i := range f.forms {
		f.addForm(&f.forms[i])
	}
}

func (f *rowFilter) addForm(e *entry) {
	for _, hash := range [...]uint64{e.content, e.identity} {
		word, mask := filterBits(hash)
		f.words[word] |= mask
	}
}

// mayMatch reports whether a row may have the content or the identity of a record.
func (f *rowFilter) mayMatch(record *entry) bool {
	return f.rows > filterRows || f.words != nil && (f.has(record.content) || f.has(record.identity))
}

func (f *rowFilter) has(hash uint64) bool {
	word, mask := filterBits(hash)
	return f.words[word]&mask == mask
}
