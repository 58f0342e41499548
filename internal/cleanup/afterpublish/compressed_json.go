package afterpublish

import (
	"bytes"
	"compress/zlib"
	"encoding/json"
	"errors"
)

// compressedJSON is a large, repetitive value that is stored as compressed JSON.
type compressedJSON[T any] struct {
	value   T
	encoded []byte // set it to nil when value changes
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
