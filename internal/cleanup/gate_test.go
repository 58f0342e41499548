package cleanup

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/outbox"
)

var (
	keeps    = &outbox.Policy{}
	marks    = &outbox.Policy{Action: outbox.Mark}
	retains  = &outbox.Policy{Action: outbox.Mark, Retention: time.Hour}
	atOnce   = &outbox.Policy{Action: outbox.Delete}
	audited  = &outbox.Policy{Action: outbox.Delete, Swept: true}
	delays   = &outbox.Policy{Action: outbox.Delete, Swept: true, Delay: time.Hour}
	policies = []*outbox.Policy{keeps, marks, retains, atOnce, audited, delays}
)

const (
	ofKafka = "kafka_truncated kafka_cluster kafka_marker"
	ofAudit = ofKafka + " audit unaudited binlog_reset other_server"
	ofAll   = ofAudit + " purged skipped unlogged start_latest before_snapshot unwatched_table"
)

// paths has every way in which a row is deleted, with all that stops it.
var paths = map[string]struct {
	evidence               Evidence
	policy                 *outbox.Policy
	stops                  []Reason
	losses, lossesOfAudits string
}{
	"poller":            {Polled, atOnce, nil, "", ""},
	"snapshot, redrive": {Acknowledged, atOnce, []Reason{Inactive}, "", ""},
	"follower":          {Stored, atOnce, []Reason{Inactive, AwaitsAudit}, "", ofAudit},
	"delayed delete": {
		Stored, delays, []Reason{Inactive, NotDue, AwaitsAudit, BehindBinlog, AwaitsSurvey, TopicAbsent}, ofKafka, ofAudit,
	},
	"retention": {
		Expired, retains, []Reason{Inactive, NotDue, AwaitsAudit, UnpublishedUpdate, AwaitsSurvey, TopicAbsent},
		ofKafka, ofAudit,
	},
	"archive":       {Archived, retains, []Reason{Inactive, NotDue}, ofKafka, ofKafka},
	"sweeper, fix":  {ReadBack, delays, []Reason{Inactive, BehindBinlog, AwaitsSurvey, TopicAbsent}, ofAll, ofAll},
	"fix --give-up": {GivenUp, delays, []Reason{Inactive}, ofAll, ofAll},
}

func allMet() (RowFacts, ProcessFacts) {
	return RowFacts{Met, Met, Met, Met}, ProcessFacts{Met, Met, Met, OpenLosses(nil)}
}

func TestEachConditionStopsItsPathsAndNoOthers(t *testing.T) {
	for name, path := range paths {
		rows, by := allMet()
		for reason, fact := range map[Reason]*Fact{
			NotDue: &rows.Due, AwaitsAudit: &rows.Audited, UnpublishedUpdate: &rows.NotUpdated, TopicAbsent: &rows.TopicsExist,
			Inactive: &by.Active, BehindBinlog: &by.CaughtUp, AwaitsSurvey: &by.Surveyed,
		} {
			for _, *fact = range []Fact{Unmet, DoesNotApply, Met} {
				want := Decision{result: Delete}
				if *fact == Unmet && slices.Contains(path.stops, reason) {
					want = Decision{Wait, reason}
				}
				if want.reason == TopicAbsent {
					want.result = Keep
				}

				if got := Decide(path.evidence, path.policy, rows, by); got != want {
					t.Errorf("%s, with fact %d for %s: got %v, want %v", name, *fact, reason, got, want)
				}
			}
		}
	}
}

func TestWhichLossesHoldWhichPaths(t *testing.T) {
	for name, path := range paths {
		for audit, holding := range map[Fact]string{DoesNotApply: path.losses, Met: path.lossesOfAudits} {
			held := func(l Losses) bool {
				rows, by := allMet()
				rows.Audited, by.Losses = audit, l
				return Decide(path.evidence, path.policy, rows, by) == Decision{Wait, LossOpen}
			}

			for _, reason := range loss.Reasons {
				want := slices.Contains(strings.Fields(holding), string(reason))
				if held(OpenLosses(loss.List{{Reason: reason}})) != want {
					t.Errorf("%s, with audit %d, during %s: held is %t", name, audit, reason, !want)
				}
			}
			if want := holding != ""; held(Losses{}) != want {
				t.Errorf("%s, with audit %d and unknown losses: held is %t", name, audit, !want)
			}
		}
	}
}

func TestWhichEvidenceAPolicyAccepts(t *testing.T) {
	deleting := []*outbox.Policy{atOnce, audited, delays}
	rows, by := allMet()
	for evidence, accepting := range map[Evidence][]*outbox.Policy{
		0: nil, Polled: deleting, Acknowledged: {atOnce}, Stored: deleting, Expired: {retains}, Archived: {retains},
		ReadBack: deleting, GivenUp: deleting,
	} {
		for _, p := range policies {
			want := Decision{Keep, NoEvidence}
			if slices.Contains(accepting, p) {
				want = Decision{result: Delete}
			}
			if got := Decide(evidence, p, rows, by); got != want {
				t.Errorf("evidence %d under %+v: got %v, want %v", evidence, p, got, want)
			}
		}
	}
}

func TestZeroValuesDeleteNothing(t *testing.T) {
	if err := (Decision{}).Err(); !errors.Is(err, ErrBlocked) {
		t.Errorf("the zero decision has the error %v", err)
	}
	for name, path := range paths {
		if err := Decide(path.evidence, path.policy,
			RowFacts{}, ProcessFacts{}).Err(); (err == nil) != (path.evidence == Polled) {
			t.Errorf("%s without facts: %v", name, err)
		}
	}
}

// Rows that are kept are passed for good, so a wait comes first.
func TestARowOfAnAbsentTopicWaitsForItsLoss(t *testing.T) {
	rows, by := allMet()
	rows.TopicsExist, by.Losses = Unmet, OpenLosses(loss.List{{Reason: loss.KafkaTruncated}})
	if got := Decide(Stored, delays, rows, by); got.Result() != Wait {
		t.Errorf("got %v", got)
	}
}
