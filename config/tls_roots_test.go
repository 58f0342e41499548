package config_test

import (
	"strings"
	"testing"

	"outbox-relay/config"
)

// loadSets loads a small configuration with more settings, which are separated by spaces.
func loadSets(sets string) (*config.Config, error) {
	all := "source.user=u kafka.brokers=k:9092 tables.0.table=a.o " + sets
	if !strings.Contains(sets, "sources.") {
		all = "source.address=db " + all
	}
	return config.Load(config.Options{Search: []string{}, Sets: strings.Fields(all)})
}

func TestAGivenCAIsVerifiedOnEveryConnection(t *testing.T) {
	t.Parallel()
	for section, c := range map[string]struct {
		needs string
		tls   func(*config.Config) config.TLS
	}{
		"source": {"", func(c *config.Config) config.TLS { return c.Source.TLS }},
		"sources.0": {"sources.0.name=a sources.0.address=a",
			func(c *config.Config) config.TLS { return c.Each()[0].Source.TLS }},
		"checkpoint": {"checkpoint.store=mysql checkpoint.address=c checkpoint.user=u",
			func(c *config.Config) config.TLS { return c.Checkpoint.TLS }},
		"kafka": {"", func(c *config.Config) config.TLS { return c.Kafka.TLS }},
		"schema_registry": {"schema_registry.url=https://r",
			func(c *config.Config) config.TLS { return c.SchemaRegistry.TLS }},
	} {
		for keys, want := range map[string]string{
			"@mode=required":                    config.TLSRequired,
			"@mode=required @ca=ca.pem":         config.TLSVerifyCA,
			"@mode=preferred @ca=ca.pem":        config.TLSVerifyCA,
			"@mode=required @truststore=ca.p12": config.TLSVerifyCA,
			"@mode=verify-identity @ca=ca.pem":  config.TLSVerifyIdentity,
		} {
			sets := c.needs + " " + strings.ReplaceAll(keys, "@", section+".tls.")
			cfg, err := loadSets(sets)
			if err != nil {
				t.Errorf("%s: %v", sets, err)
			} else if got := c.tls(cfg).Mode; got != want {
				t.Errorf("%s: the mode is %s, want %s", sets, got, want)
			}
		}
	}
}

func TestACAIsVerifiedHoweverItIsGiven(t *testing.T) {
	t.Parallel()
	for _, sets := range []string{
		"source.tls.ca=ca.pem",
		"source.address=mysql://db?ssl-mode=REQUIRED&ssl-ca=ca.pem",
		"source.address=mysql://db?ssl-mode=PREFERRED&ssl-ca=ca.pem",
		"source.address=tcp(db)/?tls=skip-verify source.tls.ca=ca.pem",
		"source.tls.ca=ca.pem sources.0.name=a sources.0.address=a",
		"source.tls.ca=ca.pem sources.0.name=a sources.0.address=mysql://a?sslMode=REQUIRED",
	} {
		cfg, err := loadSets(sets)
		if err != nil {
			t.Errorf("%s: %v", sets, err)
		} else if got := cfg.Each()[0].Source.TLS; got.Mode != config.TLSVerifyCA || got.CA != "ca.pem" {
			t.Errorf("%s: got %+v", sets, got)
		}
	}
}

func TestACAThatTheMySQLStoreWouldIgnoreIsRefused(t *testing.T) {
	t.Parallel()
	const store = "checkpoint.store=mysql checkpoint.tls.ca=ca.pem "
	for sets, refused := range map[string]bool{
		store:                             true,
		store + "source.tls.ca=other.pem": true,
		store + "source.tls.ca=ca.pem":    false,
		store + "checkpoint.store=file":   false,

		store + "checkpoint.address=c checkpoint.user=u": false,
	} {
		_, err := loadSets(sets)
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "checkpoint.tls") {
			t.Errorf("%s: want a refusal: %t, got %v", sets, refused, err)
		}
	}
}
