package verify

// filterWords makes the first layer of a rowFilter 128 KiB.
const filterWords = 1 << 14

// filterRows is how many rows fill that layer so far that it costs more than it saves.
const filterRows = filterWords * 16

// A thorough filter gets another layer at roomyRows for each word. Its last one has 8 MiB.
const roomyRows, layerGrowth, maxLayers = 2, 4, 4

// rowFilter is a Bloom filter of the hashes by which rows are joined with records. It never rejects a record that a row
// needs. The more rows it has, the fewer others it rejects. The zero value is empty.
type rowFilter struct {
	// thorough lets it grow, and adds the rows' keys for compacted topics.
	thorough bool

	words []uint64   // the last layer
	rows  int        // in it
	older [][]uint64 // the other layers
	forms []entry

	versions rowVersions // for the INSERTs in flight; nil without Request.PastInserts
}

func filterBits(layer []uint64, hash uint64) (word *uint64, mask uint64) {
	return &layer[hash&uint64(len(layer)-1)], 1<<(hash>>58) | 1<<(hash>>52&63) | 1<<(hash>>46&63)
}

func (f *rowFilter) isFull() bool { return f.rows > len(f.words)*(filterRows/filterWords) }

// add adds a row in all its forms.
func (f *rowFilter) add(row *entry) {
	switch {
	case f.words == nil:
		f.words = make([]uint64, filterWords)
	case f.thorough && f.rows == roomyRows*len(f.words) && len(f.older)+1 < maxLayers:
		f.older = append(f.older, f.words)
		f.words, f.rows = make([]uint64, layerGrowth*len(f.words)), 0
	}

	f.rows++
	if f.isFull() {
		return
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
	f.set(e.content)
	f.set(e.identity)
	if f.thorough {
		f.set(e.key)
	}
}

func (f *rowFilter) set(hash uint64) {
	word, mask := filterBits(f.words, hash)
	*word |= mask
}

// mayMatch reports whether a row may have the content or the identity of a record.
func (f *rowFilter) mayMatch(record *entry) bool {
	return f.isFull() || f.has(record.content) || f.has(record.identity)
}

// mayReplace reports whether a record of a compacted topic may have the key of a row.
func (f *rowFilter) mayReplace(record *entry) bool { return !f.thorough || f.has(record.key) }

func (f *rowFilter) has(hash uint64) bool {
	if f.words == nil {
		return false
	}
	for _, layer := range f.older {
		if word, mask := filterBits(layer, hash); *word&mask == mask {
			return true
		}
	}
	word, mask := filterBits(f.words, hash)
	return *word&mask == mask
}
