package config

import (
	"fmt"
	"regexp"
	"strings"

	"outbox-relay/internal/support/textfile"
)

// HTTP is the server for metrics, health and status.
type HTTP struct {
	// Address is host:port; an empty host listens on all addresses.
	Address string `yaml:"address"`
	// TokenFile holds the token that the status, the page and the commands need. If it is empty, only this machine
	// can read the status, and the relay makes a token of its own for the commands that change something.
	TokenFile string  `yaml:"token_file,omitempty"`
	TLS       HTTPTLS `yaml:"tls,omitempty"`
}

// HTTPTLS names the PEM files of the HTTP server's certificate. Without them it speaks plain HTTP.
type HTTPTLS struct {
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"`
}

const maxToken = 4096

// Token reads TokenFile. White space around the token is dropped. Errors never quote the file's contents.
func (h HTTP) Token() (string, error) {
	text, err := textfile.ReadText(h.TokenFile)
	if err != nil {
		return "", fmt.Errorf("reading the token: %w", err)
	}
	token := strings.TrimSpace(string(text))
	unfit := func(r rune) bool { return r < ' ' || r > '~' } // for a header
	if token == "" || len(token) > maxToken || strings.ContainsFunc(token, unfit) {
		return "", fmt.Errorf("%s must hold one line of 1 to %d ASCII characters", h.TokenFile, maxToken)
	}
	return token, nil
}

func (c *collector) http(h *HTTP) {
	c.addresses("http.address", []string{h.Address}, listenAddress, "")
	c.check((h.TLS.Cert == "") == (h.TLS.Key == ""), "http.tls", "set both, or neither", "needs cert and key")
}

// httpFileFaults is the part of FileFaults for the http section.
func (c *Config) httpFileFaults() (faults []Fault) {
	if c.HTTP.TokenFile != "" {
		if _, err := c.HTTP.Token(); err != nil {
			faults = append(faults, c.Fault("http.token_file", err.Error(),
				"write a token with openssl rand -hex 32, and make the file readable by the relay's user"))
		}
	}
	if t := c.HTTP.TLS; t.Cert != "" && t.Key != "" {
		if _, err := textfile.KeyPair(t.Cert, t.Key); err != nil {
			faults = append(faults, c.Fault("http.tls", "reading the certificate: "+err.Error(),
				"name a PEM certificate and its unencrypted key, both readable by the relay's user"))
		}
	}
	return faults
}

// endpointKeys matches the top-level keys name and http, with the lines that belong to them.
var endpointKeys = regexp.MustCompile(`(?m)^(?:name|http) *:.*(?:\n(?:[ #}\r].*)?$)*`)

// LoadEndpoint returns a configuration with only Name and HTTP, which is enough to call a running relay. Unlike Load it
// tolerates errors elsewhere, also invalid YAML. It returns nil if the file cannot be read.
func LoadEndpoint(o Options) (endpoint *Config) {
	o.Warn, o.Check = nil, func(cfg *Config) []Fault {
		endpoint = &Config{Name: cfg.Name, HTTP: cfg.HTTP}
		return nil
	}
	_, _ = load(o, nil)
	if endpoint == nil {
		_, _ = load(o, endpointKeys)
	}
	return endpoint
}
