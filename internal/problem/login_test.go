package problem

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

func TestAFailedLoginIsListedOnce(t *testing.T) {
	t.Parallel()
	remedy := Hint("check the password")
	failing := func(code Code, user, effect string, blocks bool) Problem {
		login := &FailedLogin{Err: errors.New("denied"), User: user, What: "MySQL refuses " + user, Steps: remedy}
		p := From(code, fmt.Errorf("%s: %w", code, Wrap(login, remedy...)))
		p.Blocks = blocks
		return p.Following([]Code{MySQLUnavailable}, effect)
	}
	audit := failing(AuditFailing, "relay", "the audit waits", false)
	retention := failing(RetentionFailing, "relay", "nothing is deleted", false)
	watch := failing(SourceWarning, "relay", Implied, false)

	for name, c := range map[string]struct {
		found       []Problem
		wantCodes   []Code
		wantEffects []string // of the first problem
	}{
		"only the audit has noticed": {[]Problem{audit}, []Code{SourceWarning}, []string{"the audit waits"}},
		"publishing continues": {
			[]Problem{watch, retention, audit}, []Code{SourceWarning}, []string{"the audit waits", "nothing is deleted"},
		},
		"the checkpoint store has lost its connection": {
			[]Problem{watch, audit, failing(CheckpointFailing, "relay", "", true)},
			[]Code{CheckpointFailing}, []string{"the audit waits"},
		},
		"a standby": {[]Problem{failing(MySQLUnavailable, "relay", "", false)}, []Code{MySQLUnavailable}, nil},
		"the checkpoint store has another user": {
			[]Problem{watch, failing(CheckpointFailing, "store", "", true)}, []Code{CheckpointFailing, SourceWarning}, nil,
		},
		"another cause": {
			[]Problem{watch, New(AuditFailing, "no ACL")}, []Code{AuditFailing, SourceWarning}, nil,
		},
	} {
		list := List("r", c.found)
		var codes []Code
		for _, p := range list {
			codes = append(codes, p.Code)
		}
		if !slices.Equal(codes, c.wantCodes) || !slices.Equal(list[0].Effects, c.wantEffects) {
			t.Errorf("%s: got %+v", name, list)
		}
		if last := list[len(list)-1]; !slices.Equal(last.Steps, remedy) {
			t.Errorf("%s: the steps are %v", name, last.Steps)
		}
	}

	if first, later := List("r", []Problem{audit}), List("r", []Problem{watch}); first[0].ID != later[0].ID {
		t.Error("the id depends on which connection has noticed the login")
	}
}
