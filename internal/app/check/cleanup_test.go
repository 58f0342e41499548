package check

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/servercheck"
)

func TestATopicMustOutlastTheDelayAndTheSweep(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		retention, delay time.Duration
		want             bool
	}{
		{0, day, true},
		{7 * day, day, true},
		{7 * day, 6 * day, true},
		{time.Hour, time.Minute, true},
		{day + time.Hour, day, false},
		{day, day, false},
		{time.Hour, day, false},
	} {
		if got := outlasts(kafkaread.Topic{Retention: c.retention}, c.delay); got != c.want {
			t.Errorf("a retention of %v, a delay of %v: got %t", c.retention, c.delay, got)
		}
	}
}

func TestTheAdvisedBinlogRetentionIsOneThatTheServiceAccepts(t *testing.T) {
	rds := servercheck.Row{"Variable_name": "basedir", "Value": "/rdsdbbin/mysql-8.0.40/"}
	aurora := servercheck.Row{"Variable_name": "aurora_version", "Value": "3.08.0"}
	for name, c := range map[string]struct {
		service    servercheck.Row
		kept       string
		delayHours int
		says, sets string
	}{
		"RDS, just enough":    {rds, "24", 84, "or raise", "168);"},
		"RDS, too long":       {rds, "24", 85, "to 84h and raise", "168);"},
		"RDS at its limit":    {rds, "168", 168, "at most 168 hours", ""},
		"Aurora, a week":      {aurora, "168", 168, "or raise", "336);"},
		"Aurora, too long":    {aurora, "168", 1081, "to 1080h and raise", "2160);"},
		"Aurora at its limit": {aurora, "2160", 1081, "at most 2160 hours", ""},
	} {
		kept, err := servercheck.ReadRetention(func(statement string) ([]servercheck.Row, error) {
			if strings.HasPrefix(statement, "SHOW") {
				return []servercheck.Row{c.service}, nil
			}
			return []servercheck.Row{{"value": c.kept}}, nil
		})

		step := outlastingStep(kept, time.Duration(c.delayHours)*time.Hour)
		_, sets, _ := strings.Cut(step.Command, "hours', ")
		if err != nil || !strings.Contains(step.Line(), c.says) || sets != c.sets {
			t.Errorf("%s: %s (%v)", name, step.Line(), err)
		}
	}
}
