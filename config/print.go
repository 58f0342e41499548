package config

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

//go:embed example.yaml
var example []byte

// Example returns a commented configuration that Load accepts as it is. The
// caller owns the bytes.
func Example() []byte { return bytes.Clone(example) }

// Print renders the effective configuration as YAML in the order of the
// documentation, with passwords masked. Files and commands that give passwords
// are shown by name. The caller owns the bytes.
func Print(c *Config) []byte {
	shown := *c
	shown.eachSection(func(_ string, s *Secret) { *s = s.masked() })
	shown.Kafka.SASL.OAuth = shown.Kafka.SASL.OAuth.masked()
	shown.SchemaRegistry.OAuth = shown.SchemaRegistry.OAuth.masked()
	shown.Audit.Enabled = c.Audits()
	shown.Tracing = shown.Tracing.masked()
	var doc yaml.Node
	err := doc.Encode(&shown)
	restoreSyntax(&doc)
	var b bytes.Buffer
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	if err := errors.Join(err, encoder.Encode(&doc)); err != nil {
		// Every field is a plain value, so this is a bug in this package.
		panic(fmt.Sprintf("config: printing: %v", err))
	}
	return b.Bytes()
}

// restoreSyntax writes NULL in conditions and literal references so that Load reads them back.
func restoreSyntax(n *yaml.Node) {
	if n.Value == Null {
		*n = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Value: "null"}
	}
	n.Value = strings.ReplaceAll(n.Value, "${env:", "$${env:")
	for _, child := range n.Content {
		restoreSyntax(child)
	}
}
