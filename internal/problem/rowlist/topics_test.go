package rowlist

import (
	"strings"
	"testing"
	"time"
)

func TestANoticeHasAllItsTopicsOrNone(t *testing.T) {
	t.Parallel()
	for topics, want := range map[string]string{"a,b,a": "a,b", ",a": "", "a,,a": "", "1,2,3,4,5,6,7,8,9,1": ""} {
		var l List
		for topic := range strings.SplitSeq(topics, ",") {
			l = l.WithAtMost(MaxRows, []Entry{{Table: "t", Rows: 1, Topic: topic}}, time.Now())
		}
		if got := strings.Join(l[0].Topics, ","); got != want {
			t.Errorf("%s: got %q, want %q", topics, got, want)
		}
	}
}
