package conn

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/support/backoff"
)

// This file sorts the refused logins that are not the user's mistake. Brokers use one error code for all of them.

// CauseBusy is the Cause of a connection that the broker refused because it gets too many.
const CauseBusy = "busy"

// errBusy replaces the broker's error code, which callers would take for a wrong secret.
var errBusy = errors.New("the broker limits new connections")

// isBusy recognizes the limit of Amazon MSK on new connections with IAM. Only its message says so.
func isBusy(err error) bool {
	return errors.Is(err, sarama.ErrSASLAuthenticationFailed) && strings.Contains(err.Error(), "Too many connects")
}

// WhileBusy calls connect again, for a few seconds, while its error has the cause [CauseBusy] or a KDC is slow.
func WhileBusy[T any](ctx context.Context, connect func() (T, error)) (T, error) {
	const attempts = 6
	for attempt := 1; ; attempt++ {
		connection, err := connect()
		busy := Cause(err) == CauseBusy || awaitsTicket(err)
		if !busy || attempt == attempts {
			return connection, err
		}
		if backoff.Sleep(ctx, backoff.Delay(attempt+1, 250*time.Millisecond, time.Second)) != nil {
			return connection, err
		}
	}
}

// RenewalRefused reports whether a call on an open link failed because the broker refused to renew its login, as it
// does for a token with another principal, or because there is no Kerberos ticket. The request was not sent, and a new
// connection may be accepted.
func RenewalRefused(err error) bool {
	refused := errors.Is(err, sarama.ErrSASLAuthenticationFailed) || lacksTicket(err)
	return refused && !errors.As(err, new(*Error))
}
