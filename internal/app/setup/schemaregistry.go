package setup

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/config"
	"outbox-relay/internal/app/authtoken"
	"outbox-relay/internal/kafka/schemaregistry"
	"outbox-relay/internal/sink"
)

// Encoder returns a new encoder for the rules that have a schema, or nil if none has. It opens nothing.
func Encoder(cfg *config.Config) sink.Encoder {
	if !slices.ContainsFunc(cfg.Tables, HasSchema) {
		return nil
	}
	return SchemaEncoder(cfg)
}

// HasSchema reports whether a rule needs the Schema Registry.
func HasSchema(t config.Table) bool { return t.Schema.Format != "" }

// RegistryClient returns a client of the Schema Registry. It opens no connection.
func RegistryClient(cfg *config.Config) *schemaregistry.Client {
	r := cfg.SchemaRegistry
	r.TLS.Mode = cmp.Or(r.TLS.Mode, config.TLSVerifyIdentity)
	c := &schemaregistry.Client{
		URL: r.URL, User: r.User, Password: r.Password.Read, Bearer: r.Auth == "bearer", TLS: observedTLS(r.TLS, r.URL),
		Headers: r.Headers(),
	}
	if r.OAuth.TokenURL != "" {
		s := config.SASL{User: r.User, Password: r.Password, OAuth: r.OAuth}
		settings := fmt.Sprintf("%q", []any{s.OAuth, s.User, s.Password.Value, s.Password.File, s.Password.Command})
		tokens := sharedSource(settings, authtoken.NewOAuth(s))
		c.Password, c.OnRefused = tokens.Token, tokens.Refused
	}
	return c
}

// SchemaEncoder returns the encoder for the rules' schemas.
func SchemaEncoder(cfg *config.Config) *schemaregistry.Encoder {
	var rules []schemaregistry.Rule
	for _, t := range cfg.Tables {
		rules = append(rules, schemaRuleOf(t))
	}
	return schemaregistry.NewEncoder(RegistryClient(cfg), rules)
}

func schemaRuleOf(t config.Table) schemaregistry.Rule {
	version, _ := strconv.Atoi(t.Schema.Version) // 0 for latest
	return schemaregistry.Rule{Format: schemaregistry.Format(t.Schema.Format), Version: version, Message: t.Schema.Message}
}
