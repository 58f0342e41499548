package config

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const quoteHint = "quote the value: put single quotes around it"

var (
	// startsQuoted finds values that begin with a backquote, which YAML reserves.
	startsQuoted = regexp.MustCompile("(?m)[:-] +`")
	// needsQuotes finds unquoted values that begin with an indicator or a template, or have a template inside brackets.
	needsQuotes = regexp.MustCompile(`(?m)^[^#\n]*[:-] +([*&!@%,\]}]|[|>][^\s+-]|\{[^\s}]*\}|[\[{].*[\w.$]\{)` +
		`|^[ -]*\w+: +[^\s"'\[{#][^#\n]*: |password: +[\[{]`)
	tabIndent = regexp.MustCompile(`(?m)^ *\t`)
)

// yamlHint guesses why the text is not YAML.
func yamlHint(text []byte, err error) string {
	switch {
	case startsQuoted.Match(text):
		return "a value that begins with a backquote needs single quotes around it"
	case bytes.HasPrefix(text, []byte("```")):
		return "remove the Markdown code fence"
	case tabIndent.Match(text):
		return "YAML is indented with spaces, not tabs"
	case strings.Contains(err.Error(), "UTF-8"):
		return "save the file as UTF-8"
	case strings.Contains(err.Error(), "escape"), strings.Contains(err.Error(), "hexdecimal"):
		return "put single quotes, not double ones, around a value with backslashes"
	case needsQuotes.Match(text):
		return `quote values that contain { or ": ", or begin with a sign such as * & ! @ %` + unquotedLine(text, err)
	case bytes.Contains(text, []byte("\u00a0")):
		return "replace the non-breaking spaces with ordinary ones"
	default:
		return ""
	}
}

// unquotedLine points to the first value that needs quotes. The parser names no line, or that of the enclosing block.
func unquotedLine(text []byte, err error) string {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !needsQuotes.Match(line) {
			continue
		}
		alone := yaml.Unmarshal(line, new(yaml.Node))
		if alone != nil && (!strings.Contains(alone.Error(), "unknown anchor") || alone.Error() == err.Error()) {
			return fmt.Sprintf("; check line %d", number)
		}
	}
	return ""
}

// noteAliased records the nodes that aliases refer to.
func (c *collector) noteAliased(n *yaml.Node) {
	if n.Kind == yaml.AliasNode {
		c.aliased[n.Alias] = true
	}
	for _, child := range n.Content {
		c.noteAliased(child)
	}
}

// misread reports whether YAML took a single value for syntax, and adds the error.
func (c *collector) misread(n *yaml.Node, path string) bool {
	empty := n.Kind == yaml.ScalarNode && n.Value == "" && n.Style&^yaml.TaggedStyle == 0
	switch {
	case empty && tagged(n):
		c.add(path, quoteHint, "YAML reads a value that begins with ! as a tag")
	case empty && n.Anchor != "" && !c.aliased[n]:
		c.add(path, quoteHint, "YAML reads a value that begins with & as an anchor")
	case n.Kind == yaml.MappingNode && n.Style&yaml.FlowStyle != 0 && len(n.Content) > 1 && n.Content[1].Tag == "!!null":
		c.add(path, quoteHint, "YAML reads a value that begins with { as a section")
	default:
		c.warnOfTag(n, path)
		return false
	}
	return true
}

func tagged(n *yaml.Node) bool {
	return n.Style&yaml.TaggedStyle != 0 && !slices.Contains([]string{"!!str", "!!null", "!!int", "!!bool"}, n.Tag)
}

func (c *collector) warnOfTag(n *yaml.Node, path string) {
	if tagged(n) {
		c.warn(path, quoteHint, "YAML drops a first word that begins with !")
	}
}

// warnOfComment reports a password that YAML took for a comment.
func (c *collector) warnOfComment(p pair, path string) {
	comment := p.key.LineComment + p.value.LineComment
	if strings.HasSuffix(path, "password") && p.value.Tag == "!!null" && len(comment) > 1 && comment[1] != ' ' {
		c.warn(path, quoteHint, "is empty, because YAML reads # as the start of a comment")
	}
}
