package config

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
)

// Null stands for SQL's NULL among the values of Table.When and Table.WhenNot. A file spells it null, without quotes.
const Null = "\x00NULL"

// SchemaRegistry is a server with Confluent's Schema Registry API.
type SchemaRegistry struct {
	// URL is the base of the API; empty without a registry.
	URL string `yaml:"url"`
	// Auth is basic (also if empty) or bearer.
	Auth string `yaml:"auth,omitempty" oneof:"basic bearer"`
	// User and Password are for basic authentication. With bearer, Password is the token, or with OAuth.TokenURL they
	// are the client's ID and secret.
	User     string `yaml:"user"`
	Password Secret `yaml:",inline"`
	OAuth    OAuth  `yaml:",inline"`
	// TLS applies to an https URL. An empty mode means verify-identity.
	TLS TLS `yaml:"tls"`
}

// registryHeaders maps the names of extensions to the HTTP headers in which Confluent Cloud's registry expects them.
var registryHeaders = map[string]string{
	"logicalCluster": "target-sr-cluster", "identityPoolId": "Confluent-Identity-Pool-Id",
}

// Headers returns the HTTP headers that carry OAuth.Extensions.
func (r *SchemaRegistry) Headers() map[string]string {
	headers := map[string]string{}
	for name, value := range r.OAuth.Extensions {
		headers[registryHeaders[name]] = value
	}
	return headers
}

// ValueSchema says how a rule's values are framed for a Schema Registry.
type ValueSchema struct {
	// Format is avro or json-schema for a JSON value, avro-binary or protobuf for encoded bytes, or empty for none.
	Format string `json:"Format" yaml:"format" oneof:"avro json-schema avro-binary protobuf"`
	// Subject is a template; empty means {@topic}-value.
	Subject string `json:"Subject" yaml:"subject"`
	// Version is a number, or latest (also if empty).
	Version string `json:"Version" yaml:"version"`
	// Message names the Protobuf message; empty means the first of the schema.
	Message string `json:"Message" yaml:"message"`
}

// schemaRegistry checks the registry and the rules that use it.
func (c *collector) schemaRegistry(cfg *Config) {
	r := &cfg.SchemaRegistry
	needed := r.User != "" || !r.Password.Empty()
	for _, list := range cfg.ruleLists() {
		for i := range list.rules {
			if s := list.rules[i].Schema; s != (ValueSchema{}) {
				c.valueSchema(s, list.at(i)+".schema")
				needed = true
			}
		}
	}
	const path, example = "schema_registry", "such as https://registry:8081"
	if r.URL == "" {
		if needed {
			c.missing(path+".url", "the Schema Registry, "+example)
		}
		return
	}
	u, err := url.Parse(r.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
		c.check(false, path+".url", "write one URL, "+example, "is not the base URL of an HTTP server")
		return
	}
	c.check(u.User == nil, path+".url", "move them to user and password", "contains credentials")
	c.registryLogin(r)
	c.secret(path, &r.Password)
	c.tls(path+".tls", &r.TLS)
	if u.Scheme == "https" {
		c.check(r.TLS.Mode != TLSDisabled && r.TLS.Mode != TLSPreferred, path+".tls.mode",
			"use required, verify-ca or verify-identity", "contradicts the https URL")
	} else {
		c.check(r.TLS == TLS{} || r.TLS.Mode == TLSDisabled, path+".tls", "use an https URL", "contradicts the http URL")
	}
}

func (c *collector) registryLogin(r *SchemaRegistry) {
	const path = "schema_registry"
	for _, name := range slices.Sorted(maps.Keys(r.OAuth.Extensions)) {
		c.check(registryHeaders[name] != "" && extensionValue.MatchString(r.OAuth.Extensions[name]),
			path+".extensions."+shownKey(name), "use logicalCluster or identityPoolId, and a value of printable ASCII",
			"is not a valid extension for a Schema Registry")
	}
	c.tokenEndpoint(path, r.User, &r.OAuth)
	if r.Auth != "bearer" {
		c.check(r.OAuth.TokenURL == "", path+".token_url", "set auth: bearer", "has no effect")
		c.check(len(r.OAuth.Extensions) == 0, path+".extensions", "set auth: bearer", "has no effect")
		c.check(r.User != "" || r.Password.Empty(), path+".user", "basic authentication needs a user", "missing")
		return
	}
	c.require(!r.Password.Empty(), path+".password", "or password_file or password_command: the token or client secret")
	c.check(r.User == "" || r.OAuth.TokenURL != "", path+".user", "drop it, or set token_url", "has no effect")
}

func (c *collector) valueSchema(s ValueSchema, path string) {
	c.require(s.Format != "", path+".format", "avro, json-schema, avro-binary or protobuf")
	n, err := strconv.ParseUint(s.Version, 10, 31)
	c.check(s.Version == "" || s.Version == "latest" || err == nil && n > 0, path+".version",
		"write latest or a number from 1", "%q is not a version", s.Version)
	c.check(s.Message == "" || s.Format == "protobuf", path+".message", "drop it", "is only for format protobuf")
}
