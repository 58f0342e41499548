package schemaregistry

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/support/redact"
)

const (
	requestTimeout = 10 * time.Second
	maxResponse    = 4 << 20
	maxReferences  = 200
	maxRetryAfter  = 5 * time.Minute
)

// Client reads from a registry. Requests are rare, so each reads the credentials again and has its own connection.
// One goroutine at a time uses it.
type Client struct {
	URL      string
	User     string // empty without authentication
	Password func(context.Context) (string, error)
	TLS      func(host string) (*tls.Config, error) // needed for https
	Headers  map[string]string                      // sent with each request

	Bearer    bool   // Password returns a token, and User is not sent
	OnRefused func() // called when the registry rejects the credentials; may be nil

	busy      error // returned without a request until busyUntil, as the registry asked
	busyUntil time.Time
}

// version is one version of a subject, as the API returns it.
type version struct {
	Subject    string      `json:"subject"`
	ID         uint32      `json:"id"`
	Version    int         `json:"version"`
	Type       string      `json:"schemaType"` // Confluent leaves it out for Avro, and Apicurio 2 always
	Schema     string      `json:"schema"`
	References []reference `json:"references"`
	RuleSet    struct {
		Domain   []dataRule `json:"domainRules"`
		Encoding []dataRule `json:"encodingRules"`
	} `json:"ruleSet"`
}

// dataRule is a step that Confluent's clients apply to a value, such as encrypting a field.
type dataRule struct {
	Name     string `json:"name"`
	Type     string `json:"type"`
	Mode     string `json:"mode"`
	Disabled bool   `json:"disabled"`
}

var errWriteRule = errors.New("the relay cannot apply a schema's rules; " +
	"serialize the value in the application, and remove schema from the relay's rule")

// checkRules refuses a version whose rules a producer must apply.
func (v *version) checkRules() error {
	for _, r := range slices.Concat(v.RuleSet.Domain, v.RuleSet.Encoding) {
		if !r.Disabled && r.Mode != "READ" {
			return fmt.Errorf("it has the write rule %.100q of type %.100q: %w", r.Name, r.Type, errWriteRule)
		}
	}
	return nil
}

type reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// dependency is a referenced schema under the name that others use for it.
type dependency struct{ name, schema string }

var errNotFound = errors.New("not found (HTTP 404)")

// Ping checks that the registry responds and accepts the credentials.
func (c *Client) Ping(ctx context.Context) error {
	err := c.get(ctx, "/schemas/types", new([]string))
	if errors.Is(err, errNotFound) {
		return fmt.Errorf("the API is %w; check schema_registry.url", err)
	}
	return err
}

// version fetches a version of a subject; a number below 1 means the latest.
func (c *Client) version(ctx context.Context, subject string, number int) (*version, error) {
	which := "latest"
	if number > 0 {
		which = strconv.Itoa(number)
	}
	var v version
	err := c.get(ctx, "/subjects/"+url.PathEscape(subject)+"/versions/"+which, &v)
	switch {
	case errors.Is(err, errNotFound):
		err = fmt.Errorf("%w; register it, or correct the rule's schema or schema_registry.url", err)
	case err == nil && v.Schema == "":
		err = errors.New("the response has no schema; check schema_registry.url")
	case err == nil:
		return &v, nil
	}
	return nil, fmt.Errorf("subject %q, version %s: %w", subject, which, err)
}

// inContextOf qualifies a subject that names no context with that of its parent, such as :.live:.
func inContextOf(parent, subject string) string {
	name, _, qualified := strings.Cut(strings.TrimPrefix(parent, ":."), ":")
	if !qualified || !strings.HasPrefix(parent, ":.") || strings.HasPrefix(subject, ":.") || name == "" {
		return subject
	}
	return ":." + name + ":" + subject
}

// dependencies fetches everything that a subject's version references, each schema after those that it needs. Like
// Confluent's Java client, it keeps the first reference of each name.
func (c *Client) dependencies(ctx context.Context, subject string, root *version) (all []dependency, err error) {
	var seen []string
	var visit func(string, *version) error
	visit = func(parent string, v *version) error {
		for _, r := range v.References {
			if slices.Contains(seen, r.Name) {
				continue
			}
			seen = append(seen, r.Name)
			if len(seen) > maxReferences {
				return fmt.Errorf("the schema has more than %d references", maxReferences)
			}
			r.Subject = inContextOf(parent, inContextOf(v.Subject, r.Subject)) // the parent may be an alias
			referenced, err := c.version(ctx, r.Subject, r.Version)
			if err != nil {
				return err
			}
			if err := visit(r.Subject, referenced); err != nil {
				return err
			}
			all = append(all, dependency{r.Name, referenced.Schema})
		}
		return nil
	}
	err = visit(subject, root)
	return all, err
}

func (c *Client) get(ctx context.Context, path string, into any) error {
	if time.Now().Before(c.busyUntil) {
		return c.busy
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := c.send(ctx, path)
	if err != nil {
		return fmt.Errorf("the registry at %s cannot be reached: %w", c.URL, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return c.refusal(resp)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	switch {
	case err != nil:
		return fmt.Errorf("reading the registry's response: %w", err)
	case len(body) > maxResponse:
		return fmt.Errorf("the registry's response is larger than %d MiB", maxResponse>>20)
	case json.Unmarshal(body, into) != nil:
		return errors.New("the response is not that of a Schema Registry; check schema_registry.url")
	}
	return nil
}

// refusal returns the error for a response that is not 200, and honors its Retry-After.
func (c *Client) refusal(resp *http.Response) error {
	var body struct {
		Message string `json:"message"`
	}
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&body) // a proxy's page has no message
	reason := fmt.Sprintf("HTTP %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	if body.Message != "" {
		_, password, _ := resp.Request.BasicAuth()
		_, encoded, _ := strings.Cut(resp.Request.Header.Get("Authorization"), " ")
		reason += fmt.Sprintf(" %.200q", redact.Text(redact.Text(body.Message, password, c.User), encoded, ""))
	}
	switch resp.StatusCode {
	case http.StatusNotFound:
		return errNotFound
	case http.StatusUnauthorized:
		if c.OnRefused != nil {
			c.OnRefused()
		}
		if c.Bearer {
			return fmt.Errorf("the registry refuses the token (%s); check the login in schema_registry", reason)
		}
		return fmt.Errorf("the registry refuses access (%s); check schema_registry.user and its password", reason)
	case http.StatusForbidden:
		return fmt.Errorf("the registry refuses access (%s); check the privileges of schema_registry.user", reason)
	}
	c.busy = fmt.Errorf("the registry at %s responds with %s", c.URL, reason)
	after := resp.Header.Get("Retry-After")
	seconds, _ := strconv.ParseUint(after, 10, 31)
	wait := time.Duration(seconds) * time.Second
	if at, err := http.ParseTime(after); err == nil {
		wait = time.Until(at)
	}
	c.busyUntil = time.Now().Add(min(wait, maxRetryAfter))
	return c.busy
}

// send makes one request. It follows no redirect, so only the configured server is ever contacted.
func (c *Client) send(ctx context.Context, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(c.URL, "/")+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/vnd.schemaregistry.v1+json, application/json")
	for name, value := range c.Headers {
		req.Header.Set(name, value)
	}
	if c.Bearer {
		token, err := c.Password(ctx)
		if err != nil {
			return nil, fmt.Errorf("no token for schema_registry: %w", err)
		}
		req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
	} else if c.User != "" {
		password, err := c.Password(ctx)
		if err != nil {
			return nil, err
		}
		req.SetBasicAuth(c.User, password)
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSHandshakeTimeout: requestTimeout,
	}
	if req.URL.Scheme == "https" {
		if transport.TLSClientConfig, err = c.TLS(req.URL.Hostname()); err != nil {
			return nil, err
		}
	}
	return transport.RoundTrip(req)
}
