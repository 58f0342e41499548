package conn

import (
	"slices"
	"testing"
	"time"
)

func TestTopicIDsApplyOnlyToTheirCluster(t *testing.T) {
	t.Parallel()
	var before, after TopicIDs
	before.Wrote("east", "orders", "first")
	after.Load(before.State())
	for _, c := range []struct {
		cluster, topic, id string
		want               bool
	}{
		{"east", "orders", "second", true},
		{"east", "orders", "first", false},
		{"east", "orders", "", false},
		{"east", "unwritten", "second", false},
		{"west", "orders", "second", false},
	} {
		if got := after.Replaced(c.cluster, c.topic, c.id); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
	if after.Forget("orders"); after.State() != "" {
		t.Errorf("the state is still %q", after.State())
	}
}

func TestASurveyFindsReplacedAndAbsentTopics(t *testing.T) {
	var before, ids TopicIDs
	for _, topic := range []string{"kept", "replaced", "deleted"} {
		before.Wrote("c", topic, "1")
	}
	ids.Load(before.State())
	if confirmed(&ids) || len(ids.SurveyWanted()) == 0 {
		t.Fatal("the topics are confirmed without a survey, or none is wanted")
	}
	s := ids.BeginSurvey()
	ids.Wrote("c", "new", "1")
	replaced := s.Compare("c", map[string]string{"kept": "1", "replaced": "2", "foreign": "3"})
	if !s.All || !slices.Equal(replaced, []string{"replaced"}) {
		t.Errorf("all topics are listed: %t; replaced are %q", s.All, replaced)
	}
	ids.Forget("replaced")
	s.Confirm()
	for topic, want := range map[string]bool{"kept": false, "replaced": false, "deleted": true, "new": false} {
		if ids.Absent(topic) != want {
			t.Errorf("Absent(%q) is %t", topic, !want)
		}
	}
	next := ids.BeginSurvey()
	slices.Sort(next.Names)
	if !confirmed(&ids) || next.All || !slices.Equal(next.Names, []string{"deleted", "kept", "new"}) {
		t.Errorf("confirmed: %t; the next survey asks for %q, or all: %t", confirmed(&ids), next.Names, next.All)
	}
	if replaced := next.Compare("other", map[string]string{"kept": "2"}); len(replaced) > 0 || len(ids.absent) > 0 {
		t.Errorf("another cluster has replaced %q, or lacks a topic: %t", replaced, len(ids.absent) > 0)
	}
}

func TestASurveyToleratesAnotherTopicWithTheSameDigest(t *testing.T) {
	const ours, theirs = "plumless", "buckeroo"
	if digest(ours) != digest(theirs) {
		t.Fatal("the names need equal digests")
	}
	var ids TopicIDs
	ids.Wrote("c", ours, "1")
	if replaced := ids.BeginSurvey().Compare("c", map[string]string{ours: "1", theirs: "2"}); len(replaced) > 0 {
		t.Errorf("replaced are %q", replaced)
	}
}

func lacks(ids *TopicIDs, since time.Time) bool {
	_, lacks := ids.Surveyed(since)
	return lacks
}

func TestATopicWithoutAnIDIsMissedAndItsReturnIsNoLoss(t *testing.T) {
	var before, ids TopicIDs
	before.Wrote("c", "orders", "")
	if want := digest("c") + " " + digest("orders"); before.State() != want {
		t.Fatalf("the state is %q, want %q", before.State(), want)
	}
	ids.Load(before.State())

	ids.BeginSurvey().Compare("c", nil)
	missed := time.Now()
	ids.BeginSurvey().Compare("c", nil)
	if !ids.Absent("orders") || !lacks(&ids, time.Time{}) || lacks(&ids, missed) || ids.Lacks("other") {
		t.Errorf("absent are %v", ids.absent)
	}

	// The brokers were upgraded too.
	if replaced := ids.BeginSurvey().Compare("c", map[string]string{"orders": "1"}); len(replaced)+len(ids.absent) > 0 {
		t.Errorf("replaced are %q, and absent %v", replaced, ids.absent)
	}
	if ids.Wrote("c", "orders", "1"); !ids.Replaced("c", "orders", "2") {
		t.Error("the topic's first id is not noted")
	}
}

// A re-created topic is forgotten a moment before its loss is recorded.
func TestForgettingATopicOutdatesTheSurvey(t *testing.T) {
	var ids TopicIDs
	ids.Wrote("c", "orders", "1")
	ids.BeginSurvey().Confirm()

	if ids.Forget("unwritten"); !confirmed(&ids) {
		t.Error("an unwritten topic has outdated the survey")
	}
	if ids.Forget("orders"); confirmed(&ids) {
		t.Error("the survey still counts")
	}
}

func TestUnwrittenAndLacksDifferOnlyIfNoTopicIsKnown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ids              map[string]string
		unwritten, lacks bool
	}{
		"empty":               {unwritten: true},
		"another topic":       {ids: map[string]string{"other": "id"}, unwritten: true, lacks: true},
		"this topic":          {ids: map[string]string{"orders": "id"}},
		"brokers without ids": {ids: map[string]string{"other": ""}},
	} {
		var ids TopicIDs
		for topic, id := range c.ids {
			ids.Wrote("cluster", topic, id)
		}
		if unwritten, lacks := ids.Unwritten("orders"), ids.Lacks("orders"); unwritten != c.unwritten || lacks != c.lacks {
			t.Errorf("%s: Unwritten is %t and Lacks is %t, want %t and %t", name, unwritten, lacks, c.unwritten, c.lacks)
		}
	}
}

func confirmed(ids *TopicIDs) bool {
	confirmed, _ := ids.Surveyed(time.Time{})
	return confirmed
}
