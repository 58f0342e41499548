package deadletter

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/router"
)

// memory is a partition of dead letters, and the topics that they go to.
//
// Each dead letter is a word: its key, and then p for parked, u for unpublishable or r for refused. A + follows if its
// row is corrected. The keys x to z have another topic. The value of each record is its dead letter's offset.
type memory struct {
	t       *testing.T
	words   []string
	parks   bool
	place   publisher.Place
	sent    []int
	sends   int
	downFor int // if positive, the offset at which Kafka fails
}

func (m *memory) Read(_ context.Context, _ publisher.Reading, receive func(publisher.Letter) error) error {
	reasons := map[byte]string{'p': "parked", 'u': "invalid_headers", 'r': "too_large"}
	for offset, word := range m.words {
		rec := &router.Record{Key: []byte(word[:1]), Value: []byte(strconv.Itoa(offset)), Headers: []router.Header{
			{Key: "dead-letter-reason", Value: []byte(reasons[word[1]])},
			{Key: "dead-letter-topic", Value: strconv.AppendBool(nil, word[0] >= 'x')},
		}}
		if err := receive(publisher.Letter{Offset: int64(offset), Record: rec}); err != nil {
			return err
		}
	}
	return nil
}

func (m *memory) Places(context.Context) (map[int32]publisher.Place, error) {
	return map[int32]publisher.Place{0: m.place}, nil
}

func (m *memory) Annotate(_ int32, offset int64, note string) error {
	if len(note) > maxMetadataBytes {
		m.t.Fatalf("a note has %d bytes", len(note))
	}
	m.place = publisher.Place{Offset: offset, Note: note}
	return nil
}

func (*memory) Prepare(context.Context, *router.Record) error { return nil }

func (m *memory) Send(_ context.Context, records ...*router.Record) ([]*router.Record, error) {
	m.sends++
	for n, rec := range records {
		offset, _ := strconv.Atoi(string(rec.Value))
		switch own := rec.Key != nil; {
		case m.downFor > 0 && offset == m.downFor:
			return records[:n], io.ErrUnexpectedEOF
		case own && m.words[offset][1] == 'r':
			return records[:n], &RefusedError{io.EOF}
		}
		m.sent = append(m.sent, offset)
	}
	return records, nil
}

func (m *memory) open() *Queue {
	q, err := Open(m.t.Context(), Options{Topic: "dead", ParksKeys: m.parks}, m)
	if err != nil || len(q.Warnings()) > 0 {
		m.t.Fatalf("the note %s does not open quietly: %v", m.place.Note, err)
	}
	return q
}

func (m *memory) fix(giveUp bool) error {
	remedy := func(e *Entry) RepairOptions {
		r := RepairOptions{GiveUp: giveUp}
		if strings.HasSuffix(m.words[e.Location.Offset], "+") {
			r.Corrected = &router.Record{Value: strconv.AppendInt(nil, e.Location.Offset, 10)}
		}
		return r
	}
	return m.open().NewRedriveRun(m, Plan{RepairOptions: remedy}).Run(m.t.Context(), publisher.Reading{All: true})
}

// states has . for waiting, = for redriven, + for repaired and - for given up.
func (m *memory) states() string {
	var states []byte
	_ = m.open().List(m.t.Context(), func(e *Entry) error {
		states = append(states, ".=+-"[e.State])
		return nil
	})
	return string(states)
}

func TestEachDeadLetterGetsItsTurn(t *testing.T) {
	for name, c := range map[string]struct {
		letters, want   string
		giveUp, noParks bool
		downFor         int
		offset          int64
	}{
		"corrected rows keep their places":    {letters: "au+ ap ar+ ap", want: "+=+=", offset: 4},
		"a bad row holds back its key":        {letters: "au bu+ bp ap au+", want: ".+=.."},
		"its key stays parked":                {letters: "bp au", want: "=.", offset: 1},
		"without parking it holds nothing":    {letters: "au au+ ar+", noParks: true, want: ".++", offset: 3},
		"but for the rows that were parked":   {letters: "au ap", noParks: true, want: "..", offset: 1},
		"a refusal holds back its topic":      {letters: "ar bp xp cu+", want: "..=+"},
		"but no corrected row of another key": {letters: "ar br+ bp+ ar+", want: ".++."},
		"only what fails is given up":         {letters: "ar ap au ar+ ar ap", giveUp: true, want: "-=-+-=", offset: 6},
		"an outage is no reason to give up":   {letters: "ar ap ap ap", giveUp: true, downFor: 2, want: "-=..", offset: 2},
		"nor is one during a row's stand-in":  {letters: "ap au+", giveUp: true, downFor: 1, want: "=.", offset: 1},
	} {
		m := &memory{t: t, words: strings.Fields(c.letters), parks: !c.noParks, downFor: c.downFor}
		err := m.fix(c.giveUp)
		if got := m.states(); got != c.want || m.place.Offset != c.offset || (err != nil) != (c.downFor > 0) {
			t.Errorf("%s: got %s, the offset %d and %v", name, got, m.place.Offset, err)
		}
		if published := strings.Count(c.want, "=") + strings.Count(c.want, "+"); len(m.sent) != published {
			t.Errorf("%s: sent %v", name, m.sent)
		}
	}
}

func TestThousandsOfMixedFatesAreStoredAndSentInOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	fates := map[string]string{"ap": "=", "au+": "+", "ar+": "+", "au": "-", "ar": "-"}
	for _, kinds := range [][]string{{"ap", "au+"}, {"ap", "ar+"}, {"ap", "ap", "ap", "ap", "au+", "au", "ar+", "ar"}} {
		m := &memory{t: t, parks: true, words: slices.Repeat([]string{"ap"}, 700)} // so that a refusal meets a whole batch
		for range 10_000 {
			m.words = append(m.words, kinds[random.IntN(len(kinds))])
		}
		var want strings.Builder
		var sent []int
		for offset, word := range m.words {
			want.WriteString(fates[word])
			if fates[word] != "-" {
				sent = append(sent, offset)
			}
		}

		if err := m.fix(true); err != nil || m.states() != want.String() || !slices.Equal(m.sent, sent) {
			t.Errorf("%v: %d of %d were sent: %v", kinds, len(m.sent), len(sent), err)
		}
		if refused := slices.Contains(kinds, "ar+"); !refused && m.sends > batchDeadLetters+len(sent)/batchDeadLetters {
			t.Errorf("%v: %d round trips without a refusal", kinds, m.sends)
		}
	}
}

func TestThousandsAreRepairedBehindAPendingDeadLetter(t *testing.T) {
	repaired := strings.Repeat("+", 2000)
	for name, pending := range map[string]string{"of the same topic": "br", "of another topic": "xr"} {
		m := &memory{t: t, words: append([]string{pending}, slices.Repeat([]string{"ar+"}, 2000)...)}
		for range 2 { // the second run must send nothing
			if err := m.fix(false); err != nil || m.states() != "."+repaired || len(m.sent) != 2000 {
				t.Fatalf("%s: %d were sent, and the note is %s: %v", name, len(m.sent), m.place.Note, err)
			}
		}
		if m.place.Offset != 0 || len(m.place.Note) > 200 {
			t.Errorf("%s: the stored state is %+v", name, m.place)
		}

		if err := m.fix(true); err != nil || m.states() != "-"+repaired || m.place.Offset != 2001 {
			t.Errorf("%s: once the first is discarded: %+v, %v", name, m.place, err)
		}
	}
}

func TestOnlyStatesThatKeepAlternatingFillTheNote(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for letters, want := range map[int]error{10_000: nil, 40_000: ErrMetadataFull} {
		m := &memory{t: t}
		for range letters {
			m.words = append(m.words, []string{"br", "ar+"}[random.IntN(2)])
		}
		if err := m.fix(false); !errors.Is(err, want) {
			t.Errorf("%d dead letters: got %v, want %v", letters, err, want)
		}
	}
}

func TestTheListedDiscardsOfAnEarlierReleaseSurviveASave(t *testing.T) {
	m := &memory{t: t, words: []string{"br", "ap", "ar+"}, place: publisher.Place{Note: `{"discarded":[1]}`}}
	if err := m.fix(false); err != nil || m.states() != ".-+" || !slices.Equal(m.sent, []int{2}) {
		t.Errorf("sent %v, with the states %s: %v", m.sent, m.states(), err)
	}
}

func TestADamagedNoteIsAnError(t *testing.T) {
	for _, note := range []string{"{", `{"repaired":"?"}`, `{"repaired":"AAAA"}`, `{"discarded_runs":{"parked":7}}`} {
		if _, err := NewProgress(Options{}, map[int32]publisher.Place{0: {Note: note}}); err == nil {
			t.Errorf("%s was accepted", note)
		}
	}
}

// A polled row that is corrected and set back to pending gets a second dead letter, behind its first.
func TestARowWithTwoDeadLettersIsSentOnce(t *testing.T) {
	m := &memory{t: t, parks: true, words: []string{"ar", "ap", "ap"}}
	row := &router.Record{Value: []byte("0")}
	remedy := func(e *Entry) RepairOptions {
		return RepairOptions{Corrected: []*router.Record{row, nil, row}[e.Location.Offset]}
	}

	err := m.open().NewRedriveRun(m, Plan{RepairOptions: remedy}).Run(t.Context(), publisher.Reading{All: true})
	if err != nil || m.states() != "+=+" || !slices.Equal(m.sent, []int{0, 1}) {
		t.Errorf("sent %v, with the states %s: %v", m.sent, m.states(), err)
	}
}
