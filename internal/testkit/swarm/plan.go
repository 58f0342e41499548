package main

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// option is one choice of a set-up. Its first value is the default, and a repeated value is drawn more often.
type option struct {
	name   string
	values []string
}

var options = []option{
	{"flavor", []string{"mysql", "mysql", "mariadb-11.8", "mariadb-10.11", "5.7", "8.4-nogtid"}},
	{"mode", []string{"binlog", "binlog", "binlog", "poll"}},
	{"store", []string{"file", "mysql", "kafka"}},
	{"delivery", []string{"at-least-once", "exactly-once"}},
	// delayed is the delayed delete of the production checklist.
	{"after", []string{"none", "mark", "delete", "delayed", "delayed"}},
	{"standby", []string{"no", "no", "yes"}},
	// A transient row is deleted in the transaction that inserts it.
	{"shape", []string{"serial", "uuid", "transient", "transient"}},
	{"start", []string{"snapshot", "latest"}},
	{"on_gap", []string{"halt", "halt", "snapshot", "skip"}},
	{"on_divergence", []string{"halt", "halt", "continue"}},
	// A server without history has an empty binlog when the relay first starts.
	{"history", []string{"yes", "yes", "yes", "no"}},
	{"audit", []string{"off", "on"}},
}

// plan is everything that decides a run, apart from timing.
type plan struct {
	setup   map[string]string
	steps   []string // names of actions
	routine bool     // its options and actions are the routine ones
}

func (p plan) options() []option {
	if p.routine {
		return routineOptions
	}
	return slices.Concat(options, badRowOptions)
}

func (p plan) is(option, value string) bool { return p.setup[option] == value }

// delays reports whether the plan has the delayed delete, which needs the binlog.
func (p plan) delays() bool { return p.is("after", "delayed") && p.is("mode", "binlog") }

// needs reports whether an action of the plan has that need.
func (p plan) needs(n need) bool {
	return slices.ContainsFunc(p.steps, func(step string) bool { return actionNamed(step).needs&n != 0 })
}

func (p plan) with(option, value string) plan {
	p.setup = maps.Clone(p.setup)
	p.setup[option] = value
	return p
}

// prefix returns the plan of the first n steps, and of the upgrade that they may need.
func (p plan) prefix(n int) plan {
	short := p
	short.steps = p.steps[:min(n, len(p.steps))]
	if n < len(p.steps) && p.steps[n] == "upgrade" {
		short.steps = p.steps[:n+1]
	}
	return short
}

// String returns the text that parsePlan reads: the options that are not at their defaults, and then the steps.
func (p plan) String() string {
	var words []string
	if p.routine {
		words = append(words, routineWord)
	}
	for _, o := range p.options() {
		if !p.is(o.name, o.values[0]) {
			words = append(words, o.name+"="+p.setup[o.name])
		}
	}
	return strings.Join(append(words, p.steps...), " ")
}

func (p plan) check() error {
	switch {
	case p.routine:
		return p.checkRoutine()
	case p.is("delivery", "exactly-once") && (!p.is("store", "kafka") || p.is("mode", "poll")):
		return errors.New("exactly-once needs store=kafka and mode=binlog")
	case p.is("mode", "poll") && (p.is("after", "none") || p.is("after", "delayed")):
		return errors.New("mode=poll needs after=mark or after=delete")
	case p.is("shape", "transient") && !p.is("after", "none"):
		return errors.New("shape=transient needs after=none")
	}
	for _, step := range p.steps {
		switch a := actionNamed(step); {
		case a == nil:
			return fmt.Errorf("there is no action %q", step)
		case !a.fits(p):
			return fmt.Errorf("the action %s does not fit this set-up", step)
		}
	}
	return p.checkBadRows()
}

func parsePlan(text string) (plan, error) {
	text, routine := strings.CutPrefix(strings.TrimSpace(text)+" ", routineWord+" ")
	p := plan{routine: routine, setup: map[string]string{}}
	options := p.options()
	for _, o := range options {
		p.setup[o.name] = o.values[0]
	}
	for word := range strings.FieldsSeq(text) {
		name, value, isOption := strings.Cut(word, "=")
		switch {
		case !isOption:
			p.steps = append(p.steps, word)
		case slices.ContainsFunc(options, func(o option) bool { return o.name == name && slices.Contains(o.values, value) }):
			p.setup[name] = value
		default:
			return p, fmt.Errorf("there is no option %q", word)
		}
	}
	return p, p.check()
}

func parsePlans(text string) (plans []plan, err error) {
	for _, one := range strings.FieldsFunc(text, func(c rune) bool { return c == ';' }) {
		p, err := parsePlan(one)
		if err != nil {
			return nil, fmt.Errorf("plan %q: %w", one, err)
		}
		plans = append(plans, p)
	}
	return plans, nil
}

// draw returns the plan of a seed. It has two or three rounds. In most, the relay is first held back, so that it
// meets what happens next all at once. A quarter of the plans have only harmless actions.
// delayed forces the delayed delete and the audit.
func draw(seed uint64, audit, delayed bool) plan {
	random := rand.New(rand.NewPCG(seed, 0))
	p := plan{setup: map[string]string{}}
	for len(p.setup) == 0 || p.check() != nil || delayed && !p.delays() {
		for _, o := range options {
			p.setup[o.name] = o.values[random.IntN(len(o.values))]
		}
	}
	for _, o := range badRowOptions {
		p.setup[o.name] = o.values[0]
	}
	if p.setup["audit"] = "off"; audit || delayed {
		p.setup["audit"] = "on"
	}
	add := func(kinds ...kind) {
		var hat []string
		for _, a := range catalog {
			if slices.Contains(kinds, a.kind) && a.fits(p) {
				hat = append(hat, slices.Repeat([]string{a.name}, a.weight)...)
			}
		}
		p.steps = append(p.steps, hat[random.IntN(len(hat))])
	}
	kinds := []kind{harmless, harmful}
	if random.IntN(4) == 0 {
		kinds = kinds[:1]
	}
	for round := range 2 + random.IntN(2) {
		if round > 0 || random.IntN(5) > 0 { // otherwise the relay may not have read anything yet
			p.steps = append(p.steps, "settle")
		}
		if random.IntN(4) > 0 {
			add(holdsBack)
		}
		for range 1 + random.IntN(2) {
			add(kinds...)
		}
	}
	return p
}

// simpler returns the valid plans that have fewer steps or more defaults, the boldest first.
func (p plan) simpler() (plans []plan) {
	for size := len(p.steps) / 2; size > 0; size /= 2 {
		for end := len(p.steps); end >= size; end -= size {
			shorter := p
			shorter.steps = slices.Delete(slices.Clone(p.steps), end-size, end)
			plans = append(plans, shorter)
		}
	}
	for _, o := range p.options() {
		if !p.is(o.name, o.values[0]) {
			plans = append(plans, p.with(o.name, o.values[0]))
		}
	}
	return slices.DeleteFunc(plans, func(q plan) bool { return q.check() != nil })
}
