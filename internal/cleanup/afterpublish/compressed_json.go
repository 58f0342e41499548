package afterpublish

import (
	"bytes"
	"compress/zlib"
	"encoding/json"
	"errors"
)

// This file compresses the large parts of the marker's progress, which are its lists of failed rows and snapshot rows.
// They are stored in the checkpoint, and a checkpoint must fit into one Kafka record.

// compressedJSON wraps a value so that it is marshaled as JSON, compressed with zlib, and written as a base64 string.
type compressedJSON[T any] struct {
	value T
	// encoded caches the result of MarshalJSON, because checkpoints are saved far more often than the value changes. Code
	// that changes value must set encoded to nil.
	encoded []byte
}

func (p *compressedJSON[T]) MarshalJSON() (_ []byte, err error) {
	if p.encoded == nil {
		var compressed bytes.Buffer
		w := zlib.NewWriter(&compressed)
		if err := errors.Join(json.NewEncoder(w).Encode(p.value), w.Close()); err != nil {
			return nil, err
		}
		p.encoded, err = json.Marshal(compressed.Bytes())
	}
	return p.encoded, err
}

func (p *compressedJSON[T]) UnmarshalJSON(data []byte) error {
	var compressed []byte
	if err := json.Unmarshal(data, &compressed); err != nil {
		return err
	}

	r, err := zlib.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return err
	}
	return json.NewDecoder(r).Decode(&p.value)
}
