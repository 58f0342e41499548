package hold

import (
	"reflect"
	"testing"

	"outbox-relay/router"
)

func TestEveryFieldOfARecordSurvivesTheSpool(t *testing.T) {
	full := &router.Record{
		Topic: "t", Key: []byte{}, Value: []byte("\x00v"), TimestampMillis: 1 << 50, Partition: 3, Table: "a.b",
		Headers: []router.Header{{Key: "h", Value: []byte{}}, {Key: "h", Null: true}, {Key: "i", Value: []byte("x")}},
		Rule:    router.NoRule, ID: []byte("\xff"), Position: []byte("p#1"), PartitionKey: []byte("k"), Subject: "s",
		Trace: []byte("trace"),
	}
	for field, value := range reflect.ValueOf(*full).Fields() {
		if field.IsExported() && value.IsZero() {
			t.Errorf("add Record.%s to encode, decode and this test", field.Name)
		}
	}
	empty := &router.Record{Topic: "t", Partition: router.AnyPartition, Headers: []router.Header{}}
	for _, want := range []Record{{full, heldBit | 7, []byte("why")}, {empty, 1, nil}} {
		if got := decode("t", want.encode(nil)); !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v %+v\nwant %+v %+v", got, got.Record, want, want.Record)
		}
	}
}
