package takeover

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
)

// Inference is what the old sender's records prove of one rule. The parts that they do not prove stay as guessed.
type Inference struct {
	// Rules replace the guess, if there are any. Several differ in their conditions.
	Rules []config.Table
	// Proved has those of "topic", "key" and "value" that the rules yield for every record, but for what Steps name.
	// It also has each reference, such as id|uuid_swapped, that shows a UUID's bytes to be swapped.
	Proved []string
	// Notes are comments for the file. Warnings must be seen, and Steps must be taken before the rules are used.
	Notes, Warnings, Steps []string

	Partitioners PartitionerFit
}

// inference builds an Inference.
type inference struct {
	Inference
	*sample

	rule config.Table
}

// Infer builds a rule from the results of comparing its guess, one for each table. A guess with the preset outbox must
// be spelled out. complete says that no table of the rule has rows that were not compared. It does no I/O.
func Infer(guess config.Table, results []*Result, complete bool) Inference {
	var pairs []*pair
	for _, r := range results {
		pairs = append(pairs, r.pairs...)
		complete = complete && !r.otherTopics
	}
	pairs = slices.DeleteFunc(pairs, func(p *pair) bool { return p.rule < 0 })
	if len(pairs) == 0 {
		return Inference{Partitioners: fitPartitioners(nil)}
	}

	in := &inference{sample: newSample(pairs, guess.Table.IsPattern()), rule: guess}
	unchanged := Inference{Partitioners: fitPartitioners(pairs)}
	if in.fromRouter() {
		unchanged.Warnings = []string{useFromDebezium}
		return unchanged
	}
	if guess.Preset == config.PresetDebezium && in.agreesButForPartitions() {
		return unchanged
	}

	if guess.Preset == config.PresetDebezium {
		in.rule.Preset, in.rule.Debezium = config.PresetNone, config.Debezium{}
		in.rule.Headers = []config.Header{{Name: "id", Value: "{id}"}}
		if in.seriesOf("{id|uuid}") != nil {
			in.rule.Headers[0].Value = "{id|uuid}"
		}
	}

	routes := in.inferTopic(complete)
	in.inferKey()
	in.inferValue()
	if guess.Preset == config.PresetDebezium && len(in.Proved) < 3 { // it has no templates to fall back on
		return unchanged
	}

	unfit := in.inferHeaders()
	in.inferSwappedUUIDs()
	if in.resemblesDebezium(guess) {
		in.Warnings = append(in.Warnings, "if the existing publisher is Debezium, "+fromDebeziumCommand)
	}

	place := in.inferPlacement()
	for _, ofTopic := range routes.apply(in.rule) {
		for _, rule := range in.splitByHeaders(ofTopic, routes, unfit) {
			in.Rules = append(in.Rules, place.apply(rule)...)
		}
	}
	return in.Inference
}

func (in *inference) note(format string, args ...any) {
	in.Notes = append(in.Notes, fmt.Sprintf(format, args...))
}

// choose returns the template of a part, which is the guessed one if that fits. It has no text if none fits.
// An envelope may lack members, which a step then names.
func (in *inference) choose(part, guessed string) template {
	found := in.templates(part)
	if guessed != "" && in.agrees(part) {
		found = slices.Insert(found, 0, template{text: guessed})
	}
	if len(found) == 0 && part == valuePart {
		if draft, unfit := in.envelope(); len(unfit) > 0 {
			found = append(found, draft)
			in.Steps = append(in.Steps, unfitAdvice(unfit))
			in.note("The value lacks the existing publisher's %s.", listed(unfit))
		}
	}
	if len(found) == 0 {
		return template{}
	}

	chosen := found[0]
	if chosen.hasOffset {
		in.Steps = append(in.Steps, fmt.Sprintf("the %s has a local time, and the records show only its current offset; "+
			"after from_zone, write the name of the zone, such as Europe/Berlin", part))
	}

	bare := strings.NewReplacer("|topic", "").Replace
	other := slices.IndexFunc(found, func(t template) bool { return bare(t.text) != bare(chosen.text) })
	switch {
	case other < 0:
	case part == topicPart:
		in.Warnings = append(in.Warnings, fmt.Sprintf("the records fit both topic: %q and topic: %q; "+
			"the rule uses the first, so check where the existing publisher puts other kinds of rows", chosen.text,
			found[other].text))
	default:
		in.note("For the %s, the records fit both %q and %q.", part, chosen.text, found[other].text)
	}
	return chosen
}

func (in *inference) inferKey() {
	sent := in.sent(keyPart)
	if sent.allNull() {
		if !in.agrees(keyPart) {
			in.rule.Key = ""
		}
		in.rule.NullKey = config.PolicyAllow
		in.Proved = append(in.Proved, keyPart)
		in.note("The existing publisher's records have no key.")
		return
	}

	key := in.choose(keyPart, in.rule.Key)
	if key.text == "" {
		return
	}
	if key.text != in.rule.Key {
		in.rule.Key, in.rule.NullKey = key.text, ""
	}
	if sent.hasNull() || !key.isMember && key.mayBeNull() {
		in.rule.NullKey = config.PolicyAllow
	}
	in.Proved = append(in.Proved, keyPart)
}

func (in *inference) inferValue() {
	value := in.choose(valuePart, in.rule.Value)
	if value.text == "" {
		return
	}

	in.rule.Value = value.text
	in.rule.Tombstone = in.rule.Tombstone || in.sent(valuePart).hasNull()
	in.Proved = append(in.Proved, valuePart)

	if one := in.seriesOf(value.text); one != nil && one.mayBeNull() && !in.rule.Tombstone {
		in.note("A NULL in %s halts the relay. To publish it as a null value, add tombstone: true.", one.reference)
	}
}

// inferSwappedUUIDs prints a UUID in the id headers as the records have it elsewhere.
func (in *inference) inferSwappedUUIDs() {
	templates := []string{in.rule.Key, in.rule.Value, in.rule.CloudEvents.ID}
	for _, h := range in.rule.Headers {
		templates = append(templates, h.Value)
	}
	used := strings.Join(templates, "")

	for _, one := range in.series {
		plain, isSwapped := strings.CutSuffix(one.reference, "_swapped")
		if !isSwapped || one.unfiltered == "" || !strings.Contains(used, "{"+one.reference) {
			continue
		}
		in.Proved = append(in.Proved, one.reference)
		for i, h := range in.rule.Headers {
			if h.Value == "{"+plain+"}" && !slices.Contains(in.headerNames(), h.Name) {
				in.rule.Headers[i].Value = one.template().text
			}
		}
	}
}

func (s *sample) agreesButForPartitions() bool {
	return !slices.ContainsFunc(s.pairs, func(p *pair) bool {
		return slices.ContainsFunc(p.differences, func(d difference) bool { return d.part != partitionPart })
	})
}
