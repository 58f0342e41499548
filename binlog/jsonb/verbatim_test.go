package jsonb_test

import (
	"bytes"
	"testing"

	"outbox-relay/binlog/jsonb"
)

func TestAVerbatimDocumentPrintsLikeAnEncodedOne(t *testing.T) {
	t.Parallel()
	root := func(dst, doc []byte) ([]byte, error) { return jsonb.Root(doc).Append(dst) }
	for _, text := range []string{`null`, `"a\u001f"`, `{"a": [1, 2.50, {}], "bb": true}`} {
		encoded, err := jsonb.Encode(nil, []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		for _, format := range []func(dst, doc []byte) ([]byte, error){
			jsonb.Append, new(jsonb.Printer).AppendDebezium, root,
		} {
			want, _ := format(nil, encoded)
			got, err := format(nil, jsonb.Verbatim(nil, []byte(text)))
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("got %s, %v; want %s", got, err, want)
			}
		}
	}
	if got, err := new(jsonb.Printer).AppendDebezium(nil, jsonb.Verbatim(nil, []byte("{"))); err == nil {
		t.Errorf("invalid text is printed as %s", got)
	}
}
