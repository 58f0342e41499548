package main

import (
	"regexp"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/quote"
)

var secretSetting = regexp.MustCompile(`(?i)password|secret|token`)

// mayBeSecret reports whether a printed command must not show the value of a --set.
func mayBeSecret(key, value string) bool {
	inSection := strings.Contains(value, ":") && secretSetting.MatchString(value)
	isAddress := strings.Contains(value, "://") || strings.HasSuffix(key, "address")
	hasAccount := isAddress && strings.Contains(value, "@")
	return secretSetting.MatchString(key) || inSection || hasAccount
}

// configFlags returns the flags that give a printed command this configuration, and the keys of the --set flags that
// it leaves out because they may hold a secret. Without a file, the command cannot do without such a setting, so it
// takes the value from a shell variable instead.
func (a *cli) configFlags(cfg *config.Config) (flags string, secret []string) {
	if a.namesFile() {
		flags = " --config " + quote.Shell(setup.Absolute(cfg.File))
	}

	var server string
	for _, set := range a.sets {
		switch key, value, _ := strings.Cut(set, "="); {
		case key == "source.address" && (a.mysql != "" || !hasFile(cfg) && mayBeSecret(key, value)):
			server = mysqlFlags(cfg)
		case key == "kafka.brokers" && a.brokers != "" && value == a.brokers: // a --set would not read KAFKA_SASL_PASSWORD
			flags += " --brokers " + quote.Shell(value)
		case mayBeSecret(key, value) && !hasFile(cfg):
			word, _ := withoutSecret("set", set)
			flags += " --set " + word
		case mayBeSecret(key, value):
			secret = append(secret, key)
		case key == "http.address" && strings.HasSuffix(value, ":0"): // a random port leads nowhere
		default:
			flags += " --set " + quote.Shell(set)
		}
	}

	if k := cfg.Checkpoint; a.namesFile() && hasRelativeFile(cfg) || a.anchored == cfg {
		flags += " --set " + quote.Shell("checkpoint.path="+setup.Absolute(k.Path)) // for pasting in another directory
	}
	return server + flags, secret
}

// mysqlFlags returns --mysql, and a --set for everything else that its URL or DSN has provided, except the password.
// It uses the parsed settings, because a connection string can contain a password in several places.
func mysqlFlags(cfg *config.Config) string {
	s := &cfg.Source
	flags := []string{" --mysql " + quote.Shell(strings.Join(s.Addresses, ","))}
	for _, part := range []struct{ key, value string }{
		{"source.user", s.User}, {"source.tls.mode", s.TLS.Mode}, {"source.tls.ca", s.TLS.CA},
		{"source.tls.cert", s.TLS.Cert}, {"source.tls.key", s.TLS.Key},
	} {
		if cfg.Fault(part.key, "", "").Origin == "--set source.address" {
			flags = append(flags, quote.Shell(part.key+"="+part.value))
		}
	}
	return strings.Join(flags, " --set ")
}

// adviceFor returns the options that direct printed commands to one source of cfg.
func (a *cli) adviceFor(cfg, one *config.Config) (f setup.RunOptions) {
	f.Flags, _ = a.configFlags(cfg)
	f.Tables = tableArguments(cfg)
	if len(cfg.Sources) > 0 {
		f.Source, f.Process = one.Name, cfg
	}
	return f
}

// tableArguments returns the value of setup.RunOptions.Tables.
func tableArguments(cfg *config.Config) (arguments string) {
	if cfg.File == noFile {
		for _, name := range setup.NamesOf(cfg) {
			arguments += " " + quote.Shell(name)
		}
	}
	return arguments
}
