package jsonb

import "bytes"

// verbatimPrefix begins with a type that the server does not have.
const verbatimPrefix = "\xfeverbatim"

// Verbatim appends a document that this package treats like the result of [Encode], but that only wraps the text. That
// saves parsing it if it is merely printed again. The text is not validated.
func Verbatim(dst, text []byte) []byte {
	return append(append(dst, verbatimPrefix...), text...)
}

// VerbatimText returns the text of a document that [Verbatim] has made.
func VerbatimText(doc []byte) (text []byte, ok bool) {
	return bytes.CutPrefix(doc, []byte(verbatimPrefix))
}

// parsed returns the binary form of a document. Invalid text stays wrapped, and so fails as an unknown type.
func parsed(doc []byte) []byte {
	text, ok := VerbatimText(doc)
	if !ok {
		return doc
	}
	binary, err := Encode(nil, text)
	if err != nil {
		return doc
	}
	return binary
}
