package event

// Compression is the compression algorithm of a TRANSACTION_PAYLOAD.
type Compression uint8

const (
	CompressionZSTD Compression = 0
	CompressionNone Compression = 255
)

// PayloadHead precedes the compressed events of a TRANSACTION_PAYLOAD. Those events have 19-byte headers with log
// position 0, and no checksums. The last one decides how the transaction ends.
type PayloadHead struct {
	Compression      Compression
	Size             uint64 // of the compressed bytes, which fill the body from Offset on
	UncompressedSize uint64 // as the server claims it; do not allocate by it
	Offset           int    // of the compressed bytes in the body
}

// Fields of the payload head.
const (
	payloadEnd              = 0
	payloadSize             = 1
	payloadCompression      = 2
	payloadUncompressedSize = 3
)

// MaxPayloadHead bounds the length of a payload head. A reader that streams the body needs no more to parse it.
const MaxPayloadHead = 128

// ParsePayloadHead reads the head: fields of `u8 type, u8 length, lenenc value`, up to type 0. b may be truncated
// anywhere after the head; the sizes are not compared with len(b).
func ParsePayloadHead(b []byte) (PayloadHead, error) {
	const t = TypeTransactionPayload
	h := PayloadHead{Compression: CompressionNone}
	c := cursor{b: b[:min(len(b), MaxPayloadHead)]}
	have := len(c.b)
	for {
		field := c.lenenc()
		if c.bad {
			return PayloadHead{}, malformed(t, "header is truncated")
		}
		if field == payloadEnd {
			h.Offset = have - len(c.b)
			return h, nil
		}
		value := cursor{b: c.bytes(c.lenenc())}
		switch field {
		case payloadSize:
			h.Size = value.lenenc()
		case payloadUncompressedSize:
			h.UncompressedSize = value.lenenc()
		case payloadCompression:
			v := value.lenenc()
			h.Compression = Compression(v)
			if v != uint64(CompressionZSTD) && v != uint64(CompressionNone) {
				return PayloadHead{}, newer(t, "unknown compression %d", v)
			}
		}
		if c.bad || value.bad {
			return PayloadHead{}, malformed(t, "header is truncated")
		}
	}
}
