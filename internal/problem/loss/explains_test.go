package loss

import (
	"testing"
	"time"
)

func TestWhichLossesExplainAFindingOfTheAudit(t *testing.T) {
	t.Parallel()
	noticed := time.Now()
	for name, c := range map[string]struct {
		cause, finding Reason
		after          time.Duration
		want           bool
	}{
		"the last rows of a re-created topic": {KafkaTruncated, Audit, -time.Minute, true},
		"rows without their commit marker":    {KafkaMarker, Audit, -time.Minute, true},
		"rows of the new topic":               {KafkaTruncated, Audit, time.Minute, false},
		"a finding of the day before":         {KafkaTruncated, Audit, -24 * time.Hour, false},
		"unchecked rows of any topic":         {KafkaTruncated, Unaudited, -time.Minute, false},
		"unchecked rows of a purged binlog":   {Purged, Unaudited, -24 * time.Hour, true},
		"another cause":                       {KafkaTruncated, Purged, -time.Minute, false},
		"another finding":                     {Audit, Audit, -time.Minute, false},
	} {
		at := noticed.Add(c.after)
		cause, finding := Loss{Reason: c.cause, To: noticed}, Loss{Reason: c.finding, From: at, To: at}
		if got := cause.Explains(finding); got != c.want {
			t.Errorf("%s: explained is %v", name, got)
		}
	}
}
