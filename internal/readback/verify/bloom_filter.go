package verify

// filterWords makes the first layer of a bloomFilter 128 KiB.
const filterWords = 1 << 14

// fullFilterRows is how many rows fill that layer so far that it costs more than it saves.
const fullFilterRows = filterWords * 16

// A thorough filter gets another layer at rowsPerWordToGrow for each word. Its last one has 8 MiB.
const rowsPerWordToGrow, layerGrowth, maxLayers = 2, 4, 4

// bloomFilter is a Bloom filter of the hashes by which rows are joined with records. It never rejects a record that a row
// needs. The more rows it has, the fewer others it rejects. The zero value is empty.
type bloomFilter struct {
	// isGrowable lets it grow, and adds the rows' keys for compacted topics.
	isGrowable bool

	words       []uint64   // the last layer
	rows        int        // in it
	olderLayers [][]uint64 // the other layers
	expected    []entry

	envelopes rowEnvelopes // for the INSERTs in flight; nil without Request.DetectsChangedRows
}

func filterBits(layer []uint64, hash uint64) (word *uint64, mask uint64) {
	return &layer[hash&uint64(len(layer)-1)], 1<<(hash>>58) | 1<<(hash>>52&63) | 1<<(hash>>46&63)
}

func (f *bloomFilter) isFull() bool { return f.rows > len(f.words)*(fullFilterRows/filterWords) }

// add adds a row in all its forms.
func (f *bloomFilter) add(row *entry) {
	switch {
	case f.words == nil:
		f.words = make([]uint64, filterWords)
	case f.isGrowable && f.rows == rowsPerWordToGrow*len(f.words) && len(f.olderLayers)+1 < maxLayers:
		f.olderLayers = append(f.olderLayers, f.words)
		f.words, f.rows = make([]uint64, layerGrowth*len(f.words)), 0
	}

	f.rows++
	if f.isFull() {
		return
	}
	if len(row.packedAlternatives) == 0 {
		f.addHashes(row)
		return
	}
	f.expected = row.appendAllExpected(f.expected[:0])
	for i := range f.expected {
		f.addHashes(&f.expected[i])
	}
}

func (f *bloomFilter) addHashes(e *entry) {
	f.set(e.content)
	f.set(e.identity)
	if f.isGrowable {
		f.set(e.key)
	}
}

func (f *bloomFilter) set(hash uint64) {
	word, mask := filterBits(f.words, hash)
	*word |= mask
}

// mayMatch reports whether a row may have the content or the identity of a record.
func (f *bloomFilter) mayMatch(record *entry) bool {
	return f.isFull() || f.has(record.content) || f.has(record.identity)
}

// mayReplace reports whether a record of a compacted topic may have the key of a row.
func (f *bloomFilter) mayReplace(record *entry) bool { return !f.isGrowable || f.has(record.key) }

func (f *bloomFilter) has(hash uint64) bool {
	if f.words == nil {
		return false
	}
	for _, layer := range f.olderLayers {
		if word, mask := filterBits(layer, hash); *word&mask == mask {
			return true
		}
	}
	word, mask := filterBits(f.words, hash)
	return *word&mask == mask
}
