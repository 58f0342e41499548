package scaffold

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/config"
	"outbox-relay/internal/support/quote"
)

const heading = `Written by "outbox-relay init". "outbox-relay config example" explains every key.
Next: "outbox-relay check". If the relay replaces an existing publisher, run init again with --topics.`

// commentWidth leaves room for "# " within 120 columns.
const commentWidth = 118

// unlikeAny stands for the default of a setting that is always shown.
const unlikeAny = "{"

// YAML returns the settings that differ from the defaults, with comments. A password becomes a reference to an
// environment variable.
func (p *Proposal) YAML() ([]byte, error) {
	defaults := config.Default()
	defaults.Checkpoint.Topic = strings.ReplaceAll(defaults.Checkpoint.Topic, "{name}", p.Config.Name)
	defaults.Name = "" // always shown
	defaults.Tables = make([]config.Table, len(p.Config.Tables))
	for i := range defaults.Tables {
		defaults.Tables[i].Preset = config.PresetOutbox
		// These have defaults, so an empty one must be written.
		defaults.Tables[i].CloudEvents = config.CloudEvents{Subject: unlikeAny, DataContentType: unlikeAny}
	}
	var doc, usual yaml.Node
	if err := errors.Join(doc.Encode(&p.Config), usual.Encode(defaults)); err != nil {
		return nil, err
	}
	p.reduce(&doc, &usual, "")
	doc.HeadComment = strings.TrimSpace(heading + "\n" + p.comment(""))
	if len(p.Steps)+len(p.Questions) > 0 || p.Differs {
		doc.HeadComment += "\nNot ready: init has printed what to settle first."
	}
	var b bytes.Buffer
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	err := encoder.Encode(&doc)
	return b.Bytes(), err
}

// reduce removes from n what equals usual, adds the comments, and reports whether anything is left.
func (p *Proposal) reduce(n, usual *yaml.Node, path string) bool {
	below := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }
	switch n.Kind {
	case yaml.MappingNode:
		var kept []*yaml.Node
		for pair := range slices.Chunk(n.Content, 2) {
			if key := pair[0]; p.reduce(pair[1], member(usual, key.Value), below(key.Value)) {
				key.HeadComment = p.comment(below(key.Value))
				kept = append(kept, pair...)
			}
		}
		n.Content = kept
	case yaml.SequenceNode:
		for i, element := range n.Content {
			same := new(yaml.Node)
			if i < len(usual.Content) {
				same = usual.Content[i]
			}
			p.reduce(element, same, below(strconv.Itoa(i)))
			element.HeadComment = p.comment(below(strconv.Itoa(i)))
		}
		if path != "tables" {
			n.Style = yaml.FlowStyle
		}
	default:
		differs := n.Value != usual.Value
		n.Value = strings.ReplaceAll(n.Value, "${env:", "$${env:")
		if d, err := time.ParseDuration(n.Value); err == nil && strings.HasSuffix(path, ".after_publish.retention") {
			n.Value = quote.Duration(d)
		}
		if differs && strings.HasSuffix(path, "password") {
			variable := strings.ToUpper(strings.NewReplacer("source.", "mysql_", ".", "_").Replace(path))
			*n = yaml.Node{Kind: yaml.ScalarNode, Value: "${env:" + variable + "}", LineComment: "export this variable"}
		}
		if strings.Contains(n.Value, "{") && !strings.Contains(n.Value, `"`) {
			n.Style = yaml.DoubleQuotedStyle
		}
		return differs
	}
	return len(n.Content) > 0
}

// member returns the value of a key, or an empty node.
func member(mapping *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			return pair[1]
		}
	}
	return new(yaml.Node)
}

func (p *Proposal) comment(path string) string {
	var lines []string
	indent := 2 * strings.Count(path, ".")
	for _, note := range p.notes[path] {
		lines = append(lines, quote.Wrap(quote.Terminal(note), commentWidth-indent)...)
	}
	return strings.Join(lines, "\n")
}
