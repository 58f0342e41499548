package main

import (
	"errors"
	"testing"
)

func TestAnErrorThatSeveralProblemsShareIsPrintedOnce(t *testing.T) {
	t.Parallel()
	err := errors.Join(errors.New("add --yes"), errors.New("add --yes"), errors.New("no relay"))

	if got, want := message(err), "add --yes; no relay"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
