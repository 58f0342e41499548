package conn

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// This file keeps what Kafka has lately said about the written topics. Whoever deletes rows needs that, because a topic
// that gets no record shows nothing to a publisher.

const (
	// surveyLife is how long a survey counts. The next one is wanted after half of that.
	surveyLife = 5 * time.Second
	// listEvery is how often all topics are listed while the name of a written one is unknown.
	listEvery = 10 * time.Minute
)

// surveyed is the part of TopicIDs that is not stored. Its keys are digests of names.
type surveyed struct {
	names     map[string]string
	absent    map[string]time.Time // when each was first missed
	confirmed time.Time            // when the last survey that left nothing open began
	listed    time.Time
	wanted    chan struct{}
}

// Survey is one comparison of the written topics with those that Kafka has. One goroutine uses it.
type Survey struct {
	// Names are the topics to ask for. If All is set, the request must list all topics instead.
	Names []string
	All   bool

	of    *TopicIDs
	began time.Time
	ids   map[string]string
}

// BeginSurvey returns what to ask Kafka. A checkpoint has no names, so the first survey after Load may list all topics.
func (t *TopicIDs) BeginSurvey() *Survey {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &Survey{of: t, began: time.Now(), ids: maps.Clone(t.ids)}
	for topic := range t.ids {
		if name := t.names[topic]; name != "" {
			s.Names = append(s.Names, name)
		} else if s.began.Sub(t.listed) >= listEvery {
			s.All = true
		}
	}
	return s
}

// Compare takes the ids of the topics that Kafka has shown, by their names. It returns the written topics that have
// another id now, sorted.
func (s *Survey) Compare(cluster string, found map[string]string) []string {
	t := s.of
	t.mu.Lock()
	defer t.mu.Unlock()
	missed := t.absent
	t.absent = map[string]time.Time{}
	if t.cluster != digest(cluster) { // the change of clusters is reported by itself
		return nil
	}
	if s.All {
		t.listed = s.began
	}
	same, other := map[string]string{}, map[string]string{} // the name of another topic can have the same digest
	for name, id := range found {
		topic := digest(name)
		switch known, written := s.ids[topic]; {
		case !written:
		case id == "" || known == "" || known == digest(id):
			same[topic] = name
		default:
			other[topic] = name
		}
	}
	maps.DeleteFunc(other, func(topic, _ string) bool { return same[topic] != "" || t.ids[topic] != s.ids[topic] })
	for topic, id := range s.ids {
		switch now, written := t.ids[topic]; {
		case !written: // forgotten meanwhile
		case same[topic] != "":
			t.names[topic] = same[topic]
		case now == id:
			t.absent[topic] = cmp.Or(missed[topic], time.Now())
		}
	}
	return slices.Sorted(maps.Values(other))
}

// Confirm ends a survey whose findings have been reported.
func (s *Survey) Confirm() {
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	s.of.confirmed = s.began
}

// Surveyed reports whether a survey has just shown that no written topic was replaced without a report of the loss. It
// asks for another survey in time, and does not block. lacks is set if a topic is absent that was first missed after a
// time.
func (t *TopicIDs) Surveyed(since time.Time) (confirmed, lacks bool) {
	wanted := t.wakeUp()
	t.mu.Lock()
	defer t.mu.Unlock()
	age := time.Since(t.confirmed)
	if age > surveyLife/2 {
		async.Notify(wanted)
	}

	for _, missed := range t.absent {
		lacks = lacks || missed.After(since)
	}
	return age <= surveyLife, lacks
}

// AwaitSurvey blocks until a new survey has reported its findings, or until ctx ends.
func (t *TopicIDs) AwaitSurvey(ctx context.Context) {
	asked := time.Now()
	async.Notify(t.wakeUp())

	for done := false; !done && backoff.Sleep(ctx, 10*time.Millisecond) == nil; {
		t.mu.Lock()
		done = !t.confirmed.Before(asked)
		t.mu.Unlock()
	}
}

// SurveyWanted receives when Surveyed needs another survey.
func (t *TopicIDs) SurveyWanted() <-chan struct{} { return t.wakeUp() }

func (t *TopicIDs) wakeUp() chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.wanted == nil {
		t.wanted = make(chan struct{}, 1)
	}
	return t.wanted
}

// Absent reports whether a topic was written, and the last survey has missed it. It was deleted, or its ACLs hide it.
func (t *TopicIDs) Absent(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, absent := t.absent[digest(topic)]
	if absent { // the next survey can then ask for it
		t.names[digest(topic)] = topic
	}
	return absent
}
