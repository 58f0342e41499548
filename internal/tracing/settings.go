package tracing

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"golang.org/x/net/http/httpguts"

	"outbox-relay/config"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/redact"
)

const (
	tracesPath      = "/v1/traces"
	defaultEndpoint = "http://localhost:4318"
	defaultColumn   = "tracingspancontext"
	variablePrefix  = "OTEL_EXPORTER_OTLP_"
)

// Settings are the configuration combined with those OTEL_ variables that the SDK ignores, or whose mistakes it would
// log with their secrets. The SDK reads the others itself.
type Settings struct {
	URL string // without a login

	column  string
	headers map[string]string
	secrets []string
}

// Resolve returns nil if tracing is off. It does no I/O, and its errors contain no secret.
func Resolve(c config.Tracing) (*Settings, error) {
	if !c.Enabled || strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true") || getenv("OTEL_TRACES_EXPORTER") == "none" {
		return nil, nil
	}
	origin, endpoint := "the endpoint", strings.TrimSpace(c.Endpoint)
	if endpoint == "" {
		if name, protocol := variable("PROTOCOL"); protocol == "grpc" {
			return nil, fmt.Errorf("%s is grpc, but the relay exports over HTTP; set tracing.endpoint to the receiver's "+
				"HTTP port, usually 4318", name)
		}
		origin, endpoint = variable("ENDPOINT")
	}
	u, err := url.Parse(cmp.Or(endpoint, defaultEndpoint))
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.Contains(u.Path, "@"):
		return nil, fmt.Errorf("%s is not an HTTP URL such as http://collector:4318", origin)
	case u.RawQuery != "" || u.Fragment != "":
		return nil, fmt.Errorf("%s has a query or a fragment; put a token in %sHEADERS", origin, variablePrefix)
	case origin != variablePrefix+"TRACES_ENDPOINT":
		u.Path = strings.TrimSuffix(strings.TrimRight(u.Path, "/"), tracesPath) + tracesPath
	}
	s := &Settings{column: cmp.Or(c.Column, defaultColumn), headers: map[string]string{}}
	if u.User != nil {
		password, _ := u.User.Password()
		login := u.User.Username() + ":" + password
		s.headers["authorization"] = "Basic " + base64.StdEncoding.EncodeToString([]byte(login))
		s.secrets = []string{login, password, u.User.Username()}
	}
	u.User = nil
	s.URL = u.String()
	return s, s.readHeaders()
}

func (s *Settings) readHeaders() error {
	name, list := variable("HEADERS")
	for i, pair := range strings.Split(list, ",") {
		if strings.TrimSpace(pair) == "" {
			continue
		}
		key, escaped, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(escaped)
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		if !ok || err != nil || !httpguts.ValidHeaderFieldName(key) || !httpguts.ValidHeaderFieldValue(value) {
			return fmt.Errorf("entry %d of %s is not name=value with a URL-encoded value", i+1, name)
		}
		s.headers[key] = value
	}
	for value := range maps.Values(s.headers) {
		s.secrets = append(s.secrets, strings.Fields(value)...) // a response may repeat a token without "Bearer"
	}
	slices.SortFunc(s.secrets, func(a, b string) int { return len(b) - len(a) }) // one may contain another
	return nil
}

func getenv(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// variable returns an exporter's variable: the one for traces if it is set, and otherwise the general one.
func variable(suffix string) (name, value string) {
	name = variablePrefix + "TRACES_" + suffix
	if getenv(name) == "" {
		name = variablePrefix + suffix
	}
	return name, getenv(name)
}

func (s *Settings) clientOptions() []otlptracehttp.Option {
	options := []otlptracehttp.Option{otlptracehttp.WithEndpointURL(s.URL), otlptracehttp.WithHeaders(s.headers)}
	if strings.HasPrefix(s.URL, "http:") { // otherwise the SDK refuses to start if a variable names a certificate
		options = append(options, otlptracehttp.WithTLSClientConfig(nil))
	}
	return options
}

// printable returns a short form of an export's error without secrets. A receiver's response is part of that error.
func (s *Settings) printable(err error) error {
	const limit = 400
	text := err.Error()
	for _, secret := range s.secrets {
		text = redact.Text(text, secret, "")
	}
	return errors.New(quote.Terminal(text[:min(len(text), limit)]))
}
