package afterpublish

import (
	"cmp"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
)

const changedOver = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5"

func positionFrom(t *testing.T, text string) *gtid.Set {
	t.Helper()
	position, err := gtid.ParseSet(text)
	if err != nil {
		t.Fatal(err)
	}
	return position
}

func TestWhichRefusedFilesTheFollowerSkips(t *testing.T) {
	const start, next, rest = "b.000001:100", "b.000002:4", "b.000001:500..b.000002:4"
	for name, c := range map[string]struct {
		reason               binlog.Reason
		missing, relay, want string
	}{
		"the relay has changed over":  {binlog.ReasonGTIDMode, rest, changedOver, next},
		"no GTID was given out yet":   {binlog.ReasonGTIDMode, rest, "", next},
		"the relay may be refused":    {binlog.ReasonGTIDMode, rest, "b.000001:900", ""},
		"GTIDs were off by accident":  {binlog.ReasonGTIDMode, changedOver, changedOver, ""},
		"a skip would change nothing": {binlog.ReasonGTIDMode, start, changedOver, ""},
		"a damaged file":              {binlog.ReasonServerRefused, rest, changedOver, ""},
	} {
		s := &binlogSegment{Marked: positionFrom(t, start), Excluded: new(gtid.Set)}
		halt := &binlog.SourceError{Reason: c.reason, Missing: positionFrom(t, c.missing)}

		skipped := s.skipAnonymousFile(halt, positionFrom(t, c.relay))
		if skipped != (c.want != "") || s.Marked.String() != cmp.Or(c.want, start) {
			t.Errorf("%s: skipped %t, to %s", name, skipped, s.Marked)
		}
	}
}

func TestAStoredPositionOfGTIDsHasPassedEveryOffset(t *testing.T) {
	const done = "b.000002:900"
	for position, want := range map[string]string{changedOver: done, "b.000002:500": "b.000002:500", "": ""} {
		if got := partCoveredBy(positionFrom(t, position), positionFrom(t, done)); got.String() != want {
			t.Errorf("%q has passed %s, want %s", position, got, want)
		}
	}
}
