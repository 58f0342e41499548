package main

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
)

// routineWord begins the text of a routine plan.
const routineWord = "routine"

// combinedOptions take their values from the bits of the seed, so 16 seeds in a row have every combination.
var combinedOptions = []option{
	{"mode", []string{"binlog", "poll"}},
	{"flavor", []string{"8.4", "mariadb-11.8"}},
	{"store", []string{"mysql", "kafka"}},
	{"shape", []string{"serial", "uuid"}},
}

var routineOptions = append(slices.Clone(combinedOptions),
	option{"deploy", []string{"reload", "rollout"}},              // how changed rules reach the pair
	option{"install", []string{"current", "release"}},            // the binary that is set up first
	option{"after", []string{"delayed", "delayed", "mark"}},      // polling always marks
	option{"others", []string{"kept", "transient", "transient"}}, // the rows of all tables but mainTable
)

// hasTransientTables reports whether the application deletes the rows of all tables but mainTable in the transaction
// that inserts them. Polling cannot publish such rows.
func (p plan) hasTransientTables() bool { return p.is("others", "transient") && p.is("mode", "binlog") }

// drawRoutine returns the routine plan of a seed: every action, in a random order. delayed forces the delayed delete.
func drawRoutine(seed uint64, delayed bool) plan {
	random := rand.New(rand.NewPCG(seed, 0))
	p := plan{routine: true, setup: map[string]string{}}
	for _, o := range routineOptions {
		p.setup[o.name] = o.values[random.IntN(len(o.values))]
	}

	combined := combinedOptions
	if delayed {
		p.setup["mode"], p.setup["after"] = "binlog", "delayed"
		combined = combined[1:]
	}
	for bit, o := range combined {
		p.setup[o.name] = o.values[seed>>bit&1]
	}

	if p.is("install", "release") {
		p.steps = []string{"upgrade"}
	}
	names := slices.Sorted(maps.Keys(routineActions))
	for _, i := range random.Perm(len(names)) {
		switch names[i] {
		case "upgrade":
		case "rollback":
			p.steps = append(p.steps, "rollback", "upgrade")
		default:
			p.steps = append(p.steps, names[i])
		}
	}
	return p
}

// checkRoutine refuses a plan that does anything on the release but upgrade it, since its faults cannot be mended.
func (p plan) checkRoutine() error {
	errOrder := errors.New("upgrade must follow install=release and each rollback, and nothing else")
	onRelease := p.is("install", "release")
	for _, step := range p.steps {
		if routineActions[step] == nil {
			return fmt.Errorf("there is no routine action %q", step)
		}
		if onRelease != (step == "upgrade") {
			return errOrder
		}
		onRelease = step == "rollback"
	}
	if onRelease {
		return errOrder
	}
	return nil
}
