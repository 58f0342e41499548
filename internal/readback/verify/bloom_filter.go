package verify

// A topic usually has far more records than the rows that are being compared, and sorting all of them on disk would be
// slow. So the hashes of each row are added to a Bloom filter, and the recordReader drops the records that the filter
// rejects. A false positive only costs time, because the later comparison finds no row for that record.
//
// The number of rows is not known in advance. A growable filter therefore adds a larger bit array, called a layer,
// whenever its newest layer gets crowded. A lookup checks every layer. Only the audit uses a filter that does not grow,
// because the audit runs inside the relay.

// filterWords is the number of 64-bit words in the first layer of a bloomFilter, which makes the layer 128 KiB.
const filterWords = 1 << 14

// fullFilterRows is the number of rows at which the first layer rejects so few records that it costs more than it
// saves.
const fullFilterRows = filterWords * 16

// rowsPerWordToGrow is the number of rows per word of the newest layer at which a growable filter adds a layer. Each
// layer is layerGrowth times as large as the previous layer, so the last of the maxLayers has 8 MiB.
const rowsPerWordToGrow, layerGrowth, maxLayers = 2, 4, 4

// bloomFilter is a Bloom filter of the hashes by which rows are matched with records (see fingerprint). It never
// rejects a record that a row needs. The more rows it has, the fewer unrelated records it rejects. The zero value is an
// empty filter that does not grow.
type bloomFilter struct {
	// isGrowable lets the filter add layers. Such a filter also stores the rows' keys, for mayReplace.
	isGrowable bool

	words       []uint64   // the newest layer, to which rows are added
	rows        int        // the number of rows in the newest layer
	olderLayers [][]uint64 // the layers that get no more rows
	expected    []entry    // a buffer that add reuses

	// envelopes is a second, exact filter, which applies to the INSERTs that the relay has not reached yet. It is nil
	// unless Request.DetectsChangedRows is set; see changed_rows.go.
	envelopes rowEnvelopes
}

// filterBits returns the word of a layer that a hash selects, and the three bits that the hash sets in that word.
func filterBits(layer []uint64, hash uint64) (word *uint64, mask uint64) {
	return &layer[hash&uint64(len(layer)-1)], 1<<(hash>>58) | 1<<(hash>>52&63) | 1<<(hash>>46&63)
}

// isFull reports whether the newest layer is too crowded to be useful. A full filter accepts every record.
func (f *bloomFilter) isFull() bool { return f.rows > len(f.words)*(fullFilterRows/filterWords) }

// add adds the hashes of all of a row's expected records.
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

	// A row has alternatives if several versions of the rules may have published it. Kafka may have the record of any.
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

// mayMatch reports whether some row may have the content hash or the identity hash of a record.
func (f *bloomFilter) mayMatch(record *entry) bool {
	return f.isFull() || f.has(record.content) || f.has(record.identity)
}

// mayReplace reports whether a record of a compacted topic may have the key of some row, and so may have replaced that
// row's record. A filter that stores no keys cannot rule that out. The caller must try mayMatch first, because a full
// filter has stopped storing keys and only mayMatch allows for that.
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
