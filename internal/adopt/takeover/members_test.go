package takeover

import (
	"fmt"
	"strings"
	"testing"
)

func TestAnEnvelopeKeepsTheMembersThatFit(t *testing.T) {
	for _, c := range []struct{ sent, draft, unfit string }{
		{`{"id":ID,"sentAt":NOW,"body":BODY}`, `{{"id":{id},"body":{payload}}}`, "$.sentAt"},
		{`{"meta":{"id":ID,"sent-at":NOW}}`, `{{"meta":{{"id":{id}}}}}`, `$.meta."sent-at"`},
		{`{"body":BODY,"meta":{"at":NOW},"old":null}`, `{{"body":{payload}}}`, "$.meta, $.old"},
		{`{"body":BODY RETRY}`, `{{"body":{payload}}}`, "$.retry"},
		{`{"body":BODY,"\u001b":NOW}`, `{{"body":{payload}}}`, `$."\u001b"`},
		{`{"data":[{"id":"ID","at":NOW}]}`, `{{"data":[{{"id":{id|json}}}]}}`, "$.data[0].at"},
		{`{"data":[{"id":ID},{"id":NOW,"v":1}]}`, `{{"data":[{{"id":{id}}}]}}`, "$.data[1]"},
		{`["v1",ID,BODY]`, `["v1",{id},{payload}]`, ""},
	} {
		t.Run(c.sent, func(t *testing.T) {
			w := worker(func(s *sending) {
				fill := strings.NewReplacer("ID", fmt.Sprint(s.row["id"]), "BODY", string(s.Value),
					"NOW", fmt.Sprint(7919*s.n), "RETRY", strings.Repeat(`,"retry":true`, s.n%2))
				s.Value = []byte(fill.Replace(c.sent))
			})

			in := w.infer(t, guessedRule())
			r := w.compare(t, in.Rules...)

			wantText(t, in.Rules, "Value:"+c.draft+" ")
			if c.unfit == "" {
				if len(in.Steps) > 0 || r.Same != sentRows {
					t.Errorf("%v, %+v", in.Steps, r.Differences)
				}
				return
			}
			wantText(t, in.Steps, "no column matches "+c.unfit+" in")
			wantText(t, r.Differences, " rows, in "+c.unfit+";")
			wantText(t, r.Differences, "Fix:no column matches "+c.unfit+" in")
		})
	}
}

func TestADifferenceNamesTheMembersOfAllRows(t *testing.T) {
	w := worker(func(s *sending) {
		s.row["payload"] = `{"a": 1, "b": [1, 2], "same": "<", "n": 1.0}`
		s.Value = fmt.Appendf(nil, `{"n":1,"same":"\u003c","a":2,"b":[1,%d]}`, 2+s.n/50)
	})

	wantText(t, w.compare(t, guessedRule()).Differences, "60 rows, in $.a, $.b[1];")
}

func TestAKeyComesFromAnArrayOnlyIfNothingElseHasIt(t *testing.T) {
	for extra, want := range map[string]string{
		`{"items": [{"k": %q}]}`:             "Key:{extra->>$.items[0].k} ",
		`{"items": [{"k": %q}], "k": %[1]q}`: "Key:{extra->>$.k} ",
	} {
		w := worker(func(s *sending) {
			s.Key = fmt.Append(nil, "k", s.n*7)
			s.row["extra"] = fmt.Sprintf(extra, s.Key)
		})
		wantText(t, w.infer(t, guessedRule()).Rules, want)
	}
}
