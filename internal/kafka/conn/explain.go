package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kerberos"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/redact"
	"outbox-relay/internal/support/tlsfault"
)

// CauseUnreachable is the Error.Cause of a broker to which no packets get through.
const CauseUnreachable = "unreachable"

// Error explains why a broker cannot be used at all. Its text is one message with what, where and what to do, and holds
// no secret.
type Error struct {
	Addr string
	// Cause is a word for the kind of error, the same for the same cause.
	Cause string
	Err   error

	what, remedy string
}

// Error returns the message.
func (e *Error) Error() string { return e.what + "; " + e.remedy }

// Advice implements problem.Adviser.
func (e *Error) Advice() problem.Steps { return problem.Hint(e.remedy) }

// LoginFailed reports whether the broker was reached, but did not accept the relay's way of authenticating.
func (e *Error) LoginFailed() bool {
	return slices.Contains([]string{"login", "mechanism", "no_login", "client_certificate"}, e.Cause)
}

// Unwrap returns the cause. Its text can hold what a broker said, which can hold secrets.
func (e *Error) Unwrap() error { return e.Err }

// Explain makes the error of a connection that did not come about, or that ended before anything was answered on it.
// The link is nil where there was none. An Error stays as it is.
func (o *Options) Explain(l *Link, addr string, err error) *Error {
	if known, ok := errors.AsType[*Error](err); ok {
		return known
	}
	if l == nil {
		l = &Link{}
	}
	e := explain(o, l, addr, l.Redact(err))
	if o.advertised(addr) && slices.Contains([]string{"refused", "timeout", "dns", "foreign", "other"}, e.Cause) {
		e.remedy = "the cluster advertises this address: start that broker, or correct its advertised.listeners"
	}
	if o.advertised(addr) && e.Cause == CauseUnreachable {
		e.remedy += "; the cluster advertises this address in the broker's advertised.listeners"
	}
	if e.Cause == "login" {
		o.SASL.refused()
	}
	e.Addr, e.Err = addr, err
	if e.Cause == CauseBusy {
		e.Err = errBusy
	}
	return e
}

// advertised reports whether addr is known to come from a broker. addr may also list the configured addresses.
func (o *Options) advertised(addr string) bool {
	first, _, _ := strings.Cut(addr, ",")
	return len(o.Bootstrap) > 0 && !slices.Contains(o.Bootstrap, first)
}

// ExplainClient is Explain for sarama's own client, which was made with conf.
func (o *Options) ExplainClient(conf *sarama.Config, addr string, err error) *Error {
	return o.Explain(&Link{user: conf.Net.SASL.User, password: conf.Net.SASL.Password}, addr, err)
}

// Redact takes the secret of the login out of an error's text: brokers and their plugins may repeat in their answers
// what they were told.
func (l *Link) Redact(err error) error {
	err = redact.Error(err, l.password, l.user)
	if l.token != nil {
		if last := l.token.last.Load(); last != nil {
			err = redact.Error(err, *last, l.user)
		}
	}
	return err
}

// Cause returns a word for an error that is the same for the same cause, for logs that tell changes only.
func Cause(err error) string {
	var connect *Error
	var code sarama.KError
	switch {
	case errors.As(err, &connect):
		return connect.Cause
	case errors.As(err, &code):
		return fmt.Sprintf("code %d", int16(code))
	}
	return "other"
}

func explained(cause, what, remedy string) *Error {
	return &Error{Cause: cause, what: what, remedy: remedy}
}

// explain returns the cause and the message.
func explain(o *Options, l *Link, addr string, err error) *Error {
	at := "the Kafka broker at " + addr
	var setting *settingError
	var dns *net.DNSError
	var foreign *notKafkaError
	var other *OtherClusterError
	var ticket *kerberos.Error
	switch {
	case errors.As(err, &ticket):
		return explained(ticket.Cause, ticket.What, ticket.Remedy)
	case errors.As(err, &other):
		return explained("other_cluster", fmt.Sprintf("%s %s", at, other),
			"start that cluster's brokers, or correct kafka.brokers and the brokers' advertised.listeners")
	case errors.As(err, &setting):
		return explained("setting", fmt.Sprintf("connecting to %s: %s", at, setting),
			tlsfault.FileRemedy(setting.key, setting.err, "check "+setting.key))
	case errors.As(err, &dns):
		return explained("dns", fmt.Sprintf("Kafka host %q cannot be found: %s", dns.Name, dns.Err),
			"check kafka.brokers and the brokers' advertised.listeners")
	case errors.Is(err, syscall.ECONNREFUSED):
		return explained("refused", "nothing listens at the Kafka address "+addr+" (connection refused)",
			"start the broker or correct kafka.brokers")
	case errors.As(err, new(dialError)) && isUnreachable(err):
		return explained(CauseUnreachable, at+" does not accept a TCP connection from this host",
			"check the network path and any firewalls between this host and Kafka, and that the brokers' hosts are up")
	case errors.As(err, &foreign) && foreign.tls():
		return explained("tls_wanted", at+" uses TLS on this port but kafka.tls.mode is disabled",
			"set kafka.tls.mode to verify-identity, or use its port without TLS")
	case errors.As(err, &foreign):
		return explained("foreign", fmt.Sprintf("the server at %s is not a Kafka broker: %s", addr, foreign),
			"correct kafka.brokers")
	}
	if e := explainTLS(l, at, err); e != nil {
		return e
	}
	if e := explainLogin(o, l, at, err); e != nil {
		return e
	}
	return explainEnd(o, l, at, err)
}

// isUnreachable reports whether a TCP dial got no response, or a router's report that there is no path.
func isUnreachable(err error) bool {
	return isTimeout(err) || errors.Is(err, ErrCut) ||
		errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
}

// explainTLS explains what goes wrong with certificates, or returns nil.
func explainTLS(l *Link, at string, err error) *Error {
	own := l.ownCertificate()
	if f, ok := tlsfault.Find(err, "kafka.tls", "kafka.brokers and the brokers' advertised.listeners", own); ok {
		if missing := tlsfault.Missing("kafka.tls"); f == tlsfault.NoSuite("kafka.tls") {
			f.What = missing.What + " that it trusts, or " + f.What
			f.Do = missing.Do + ", or " + tlsfault.EnableSuite
		}
		if f.Client() {
			return explained(f.Kind, at+" "+f.What, f.Do)
		}
		return explained(f.Kind, "the certificate of "+at+" "+f.What, f.Do)
	}
	var handshake *handshakeError
	expired, isExpired := tlsfault.Expired("kafka.tls", own)
	switch {
	case l.Dead() && errors.Is(err, ErrCut), errors.Is(err, context.DeadlineExceeded):
		return nil // too slow, whatever came of it then
	case isClosed(err) && l.wantedCertificate() && isExpired:
		return explained(expired.Kind, at+" "+expired.What, expired.Do)
	case errors.As(err, &handshake) && (isClosed(err) || isRecord(err)):
		return explained("no_tls", at+" does not use TLS on this port, but kafka.tls.mode requires it",
			"use its TLS port, or set kafka.tls.mode to disabled")
	case errors.As(err, &handshake):
		return explained("tls", fmt.Sprintf("%s: %s", at, handshake), "check kafka.tls and the broker's ssl settings")
	case isClosed(err) && l.wantedCertificate() && own == nil:
		f := tlsfault.Missing("kafka.tls")
		return explained(f.Kind, at+" "+f.What, f.Do)
	}
	return nil
}

// isRecord reports whether the other side's bytes are not TLS.
func isRecord(err error) bool {
	return strings.Contains(err.Error(), "first record does not look like a TLS handshake")
}

// explainLogin explains what brokers say to a login, or returns nil.
func explainLogin(o *Options, l *Link, at string, err error) *Error {
	var refused *serverError
	switch {
	case isBusy(err):
		return explained(CauseBusy, at+" gets more new connections than it accepts: "+said(err),
			"wait, or use larger brokers; with IAM, a kafka.t3.small of Amazon MSK accepts 4 a second")
	case errors.Is(err, sarama.ErrSASLAuthenticationFailed) && o.SASL.Mechanism == oauthBearer:
		return explained("login",
			fmt.Sprintf("%s refuses the token of kafka.sasl%s: %s", at, l.expiry(time.Now()), said(err)),
			"check the token's source")
	case errors.Is(err, sarama.ErrSASLAuthenticationFailed) && o.SASL.Mechanism == gssapi:
		return explained("login", fmt.Sprintf("%s refuses the Kerberos ticket of %s: %s", at, o.SASL.User, said(err)),
			"check the broker's clock, keytab and log, and kafka.sasl.kerberos.service_name")
	case errors.Is(err, sarama.ErrSASLAuthenticationFailed), errors.As(err, &refused):
		return explained("login",
			fmt.Sprintf("%s refuses to authenticate user %q with %s: %s", at, o.SASL.User, o.SASL.Mechanism, said(err)),
			"check kafka.sasl.user and "+cmp.Or(o.SASL.SecretKey, "kafka.sasl.password")+
				", and that the user exists for this mechanism")
	case errors.Is(err, sarama.ErrUnsupportedSASLMechanism):
		offered := cmp.Or(l.offeredMechanisms(), "see sasl.enabled.mechanisms on the broker")
		return explained("mechanism", fmt.Sprintf("%s does not offer the mechanism %s on this port", at, o.SASL.Mechanism),
			"set kafka.sasl.mechanism to one that the broker offers: "+offered)
	case errors.Is(err, sarama.ErrIllegalSASLState) && o.SASL.Mechanism != "":
		return explained("no_login", at+" does not use SASL on this port", "use its SASL port, or remove kafka.sasl")
	}
	return nil
}

// explainEnd explains what little is told by a connection that ends.
func explainEnd(o *Options, l *Link, at string, err error) *Error {
	var timeout net.Error
	switch {
	case errors.Is(err, ErrCut), errors.Is(err, os.ErrDeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return explained("timeout", at+" does not answer in time",
			"check that the broker is up and not overloaded, and, if this port has never worked, check kafka.tls.mode")
	case isClosed(err) && o.SASL.Mechanism == "" && l.answered:
		return explained("login_wanted", at+" requires a login on this port, or closed the connection for another reason",
			"set kafka.sasl, or see the broker's log")
	case isClosed(err) && l.encrypted():
		return explained("closed", at+" closes the connection",
			"check its log, its max.connections.per.ip, and that kafka.brokers names a client listener")
	case isClosed(err):
		return explained("closed",
			at+" closes the connection: it may require TLS (kafka.tls) or a login (kafka.sasl), or not be Kafka",
			"check its listeners, and whether this host has reached its max.connections.per.ip")
	}
	return explained("other", fmt.Sprintf("%s cannot be used: %v", at, err), "check kafka.brokers and that it runs")
}

// said is the broker's own word of an error.
func said(err error) string {
	text := err.Error()
	for _, k := range []sarama.KError{sarama.ErrSASLAuthenticationFailed} {
		text = strings.TrimPrefix(strings.TrimPrefix(text, k.Error()), ": ")
	}
	if text == "" {
		return "authentication failed"
	}
	return text
}

// isClosed reports whether the other side ended the connection.
func isClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// ownCertificate returns the TLS configuration if the client has a certificate to show, and otherwise nil.
func (l *Link) ownCertificate() *tls.Config {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket == nil {
		return nil
	}
	return l.socket.own
}

func (l *Link) wantedCertificate() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.socket != nil && l.socket.wanted.Load()
}

// offeredMechanisms returns the SASL mechanisms that the broker has listed, as kafka.sasl.mechanism spells them, or "".
func (l *Link) offeredMechanisms() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket == nil || l.socket.session == nil {
		return ""
	}
	return strings.ToLower(strings.Join(parseMechanisms(l.socket.session.handshake), ", "))
}

// parseMechanisms reads the list in a SaslHandshake response, which sarama drops when the response has an error. See
// https://kafka.apache.org/protocol#The_Messages_SaslHandshake.
func parseMechanisms(response []byte) (names []string) {
	const listAt = 14 // after the length, the correlation id, the error code and the number of names
	for rest := response[min(listAt, len(response)):]; len(rest) >= 2; {
		end := 2 + int(binary.BigEndian.Uint16(rest))
		if end > len(rest) {
			break
		}
		names, rest = append(names, string(rest[2:end])), rest[end:]
	}
	return names
}

func (l *Link) encrypted() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.socket != nil && l.socket.tls
}

// expiry reports whether the token that was used says itself that it has expired.
func (l *Link) expiry(now time.Time) string {
	if at, ok := TokenExpiry(l.password); ok && at.Before(now) {
		return ", which has expired at " + quote.UTC(at)
	}
	return ""
}

// TokenExpiry returns the exp claim of a JWT (RFC 7519, section 4.1.4), without verifying the token.
func TokenExpiry(token string) (at time.Time, ok bool) {
	_, rest, _ := strings.Cut(token, ".")
	claims, _, _ := strings.Cut(rest, ".")
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(claims, "="))
	var c struct {
		Exp json.Number `json:"exp"`
	}
	if err != nil || json.Unmarshal(raw, &c) != nil {
		return at, false
	}
	seconds, err := c.Exp.Float64()
	return time.Unix(int64(seconds), 0), err == nil
}
