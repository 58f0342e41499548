package config_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"outbox-relay/config"
)

func TestJSONSchemaAgreesWithLoad(t *testing.T) {
	t.Parallel()
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(config.JSONSchema()))
	compiler := jsonschema.NewCompiler()
	if err := errors.Join(err, compiler.AddResource("config.json", doc)); err != nil {
		t.Fatal(err)
	}
	schema := compiler.MustCompile("config.json")
	valid := map[string]bool{
		everything: true, string(config.Example()): true, string(config.Print(load(t, everything, config.Options{}))): true,
	}
	valid[services+"    relay_name: orders\n    "+sharedRule] = true
	for typed := range sameMeaning {
		valid[typed] = true
	}
	for _, text := range []string{
		"nmae: a", "log: {level: loud}", "kafka: {linger: 30}", "limits: {row: lots}", "tables: {table: a.b}",
		"tables: [{tpoic: a}]", "tables: [{key: {id}}]", "poison: {park_keys: maybe}", "limits: {topics: 1.5}",
		"sources: [{tables: [{tpoic: a}]}]",
	} {
		valid[text] = false
	}
	for text, want := range valid {
		var value any
		if err := yaml.Unmarshal([]byte(text), &value); err != nil {
			t.Fatal(err)
		}
		if err := schema.Validate(value); (err == nil) != want {
			t.Errorf("%s: %v, want valid: %v", text, err, want)
		}
	}
	if schema.Properties["checkpoint"].Properties["tls"].Properties["keystore"].Description == "" {
		t.Error("a key that is explained under source has no description under checkpoint")
	}
	buffer := schema.Properties["limits"].Properties["buffer"]
	if !strings.HasPrefix(buffer.Description, "Memory for rows in flight.") || *buffer.Default != "16MiB" {
		t.Errorf("limits.buffer is described as %q with default %v", buffer.Description, *buffer.Default)
	}
}
