package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
)

// badRowOptions keep their defaults in other plans.
var badRowOptions = []option{
	{"poison", []string{"none", "halt", "dead_letter"}}, // dead_letter has park_keys
	{"columns", []string{"all", "minimal"}},             // a minimal table has no status
}

// besideBadRows are the other actions of a plan with bad rows. None costs a row or a binlog, so each fate is certain.
var besideBadRows = []string{"stop", "kill", "pause", "cut-mysql", "cut-kafka", "takeover", "rotate"}

func (p plan) hasBadRows() bool { return p.is("poison", "halt") || p.is("poison", "dead_letter") }

// checkBadRows needs a plan whose actions exist.
func (p plan) checkBadRows() error {
	switch {
	case p.is("columns", "minimal") && !(p.hasBadRows() && p.delays()):
		return errors.New("columns=minimal needs poison and after=delayed")
	case !p.hasBadRows():
		return nil
	case p.is("shape", "transient"):
		return errors.New("a transient row cannot be corrected")
	case p.is("mode", "poll") && !p.is("after", "mark"):
		return errors.New("poison with mode=poll needs after=mark, since verify cannot see deleted rows there")
	}

	for _, step := range p.steps {
		if step != "settle" && actionNamed(step).kind != writesBadRow && !slices.Contains(besideBadRows, step) {
			return fmt.Errorf("the action %s does not fit a plan with bad rows", step)
		}
	}
	return nil
}

// drawBadRows returns the plan of a seed: three rounds of up to four bad rows, most with one other action among them.
// Even seeds halt, and odd ones have dead letters. delayed forces the delayed delete, which always has the audit.
func drawBadRows(seed uint64, audit, delayed bool) plan {
	random := rand.New(rand.NewPCG(seed, 0))
	p := plan{setup: map[string]string{}}
	for len(p.setup) == 0 || p.check() != nil || delayed && !p.delays() {
		for _, o := range p.options() {
			p.setup[o.name] = o.values[random.IntN(len(o.values))]
		}
		p.setup["poison"] = []string{"halt", "dead_letter"}[seed%2]
	}
	if audit || p.delays() {
		p.setup["audit"] = "on"
	}

	bad := badRowActions()
	for range 3 {
		var round []string
		for range 1 + random.IntN(4) {
			round = append(round, bad[random.IntN(len(bad))].name)
		}

		other := besideBadRows[random.IntN(len(besideBadRows))]
		if random.IntN(3) > 0 && actionNamed(other).fits(p) {
			round = slices.Insert(round, random.IntN(len(round)+1), other)
		}
		p.steps = slices.Concat(p.steps, []string{"settle"}, round)
	}
	return p
}
