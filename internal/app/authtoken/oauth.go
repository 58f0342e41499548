// Package authtoken obtains the short-lived tokens that managed Kafka and MySQL services take in place of passwords.
package authtoken

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/redact"
)

const (
	requestTimeout  = 20 * time.Second
	retryInterval   = time.Second      // after a failed request
	refusedInterval = 10 * time.Second // the least age at which a refused token is replaced
	assumedLifetime = 2 * time.Minute  // of a token that states none
)

// OAuth gets tokens with the client credentials grant and caches them. It is safe for concurrent use.
type OAuth struct {
	sasl     config.SASL
	now      func() time.Time
	patience time.Duration // for a new token while the old one is valid

	mu                     sync.Mutex
	token                  string
	issued, renew, expires time.Time
	err                    error         // of the last request
	pending                chan struct{} // closed when the request in progress ends; nil without one
}

// NewOAuth contacts nothing until the first call of Token.
func NewOAuth(s config.SASL) *OAuth { return &OAuth{sasl: s, now: time.Now, patience: time.Second} }

// Token returns the cached token for the first half of its life, so that a session never begins just before it must
// end. After that the old token is used only while it is valid and the endpoint is slow or failing.
func (o *OAuth) Token(ctx context.Context) (string, error) {
	if pending := o.renewIfDue(ctx); pending != nil {
		for waiting := true; waiting; {
			select {
			case <-ctx.Done():
				return "", ctx.Err()
			case <-pending:
				waiting = false
			case <-time.After(o.patience):
				_, err := o.cached()
				waiting = err != nil
			}
		}
	}
	return o.cached()
}

// Refused brings the renewal forward, because a broker rejected the token: it may have been revoked.
func (o *OAuth) Refused() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if early := o.issued.Add(refusedInterval); o.err == nil && early.Before(o.renew) {
		o.renew = early
	}
}

func (o *OAuth) cached() (string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.now().Before(o.expires) {
		return o.token, nil
	}
	return "", &Error{"kafka.sasl.token_url, user and password", cmp.Or(o.err, errors.New("the OAuth token has expired"))}
}

// renewIfDue starts at most one request. All callers share it, so it outlives the first one's context.
func (o *OAuth) renewIfDue(ctx context.Context) <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pending != nil || o.now().Before(o.renew) {
		return o.pending
	}
	o.pending = make(chan struct{})
	go func() { // ends within requestTimeout
		token, err := o.request(context.WithoutCancel(ctx))
		o.mu.Lock()
		defer o.mu.Unlock()
		now := o.now()
		o.err, o.renew = err, now.Add(retryInterval)
		if err == nil {
			life := lifetime(token)
			o.token, o.issued, o.renew, o.expires = token.AccessToken, now, now.Add(life/2), now.Add(life)
		}
		close(o.pending)
		o.pending = nil
	}()
	return o.pending
}

// lifetime is the shorter of expires_in and a JWT's own expiry, which is what brokers enforce.
func lifetime(token *oauth2.Token) time.Duration {
	end := token.Expiry
	if own, ok := conn.TokenExpiry(token.AccessToken); ok && (end.IsZero() || own.Before(end)) {
		end = own
	}
	if end.IsZero() {
		return assumedLifetime
	}
	return max(time.Until(end), 2*retryInterval) // the clocks may differ, so the broker decides
}

func (o *OAuth) request(ctx context.Context) (*oauth2.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	secret, err := o.sasl.Password.Read(ctx)
	if err != nil {
		return nil, err
	}
	secure, err := config.TLS{Mode: config.TLSVerifyIdentity, CA: o.sasl.OAuth.TokenCA}.Config("")
	if err != nil {
		return nil, err
	}
	client := &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true},
		// A redirect would carry the secret to a server that nobody configured.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	grant := clientcredentials.Config{
		ClientID: o.sasl.User, ClientSecret: secret, TokenURL: o.sasl.OAuth.TokenURL, Scopes: o.sasl.OAuth.Scopes,
		EndpointParams: url.Values{},
	}
	for name, value := range o.sasl.OAuth.TokenParameters {
		grant.EndpointParams.Set(name, value)
	}
	// Endpoints take the secret in the header or in the form. The library would try both, but report only the second.
	var refusals []string
	for _, grant.AuthStyle = range []oauth2.AuthStyle{oauth2.AuthStyleInHeader, oauth2.AuthStyleInParams} {
		token, err := grant.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
		refused, ok := errors.AsType[*oauth2.RetrieveError](err)
		if !ok {
			return token, err
		}
		// The error's own text has the whole response, which may echo the request.
		reason := strings.TrimSpace(refused.ErrorCode + " " + refused.ErrorDescription)
		reason = redact.Text(redact.Text(reason, secret, ""), url.QueryEscape(secret), "")
		code := refused.Response.StatusCode
		refusals = append(refusals, fmt.Sprintf("HTTP %d %.200q", code, cmp.Or(reason, http.StatusText(code))))
	}
	return nil, errors.New("the token endpoint responds with " +
		strings.Join(slices.Compact(refusals), " to basic authentication, and to the secret in the form with "))
}
