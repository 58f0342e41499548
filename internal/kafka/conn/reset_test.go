package conn_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

	"outbox-relay/internal/kafka/conn"
)

// The kernel discards unsent data exactly when it sends a reset, so the peer's error shows which kind of close it was.
func TestAConnectionClosesNormallyOnlyIfEveryRequestIsAnswered(t *testing.T) {
	t.Parallel()
	web := httptest.NewTLSServer(nil) // for its certificate
	defer web.Close()
	const message = "\x00\x00\x00\x02ab"

	for name, c := range map[string]struct {
		writes    []string
		responses string
		reset     bool
	}{
		"idle":                   {nil, "", false},
		"answered":               {[]string{message, message}, message + message, false},
		"written in pieces":      {[]string{message[:1], message[1:5], message[5:] + message}, message + message, false},
		"unanswered":             {[]string{message}, "", true},
		"one of two answered":    {[]string{message + message}, message, true},
		"a part of the response": {[]string{message}, message[:5], true},
		"a part of a request":    {[]string{message, message[:2]}, message, true},
	} {
		for _, secured := range []bool{false, true} {
			listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			ended := make(chan error, 1)
			go func() {
				raw, err := listener.Accept()
				if err != nil {
					ended <- err
					return
				}
				defer raw.Close()
				peer := raw
				if secured {
					peer = tls.Server(raw, &tls.Config{Certificates: web.TLS.Certificates})
				}
				// The kernel reports a reset only once, and it may do so to this write, even if the write is empty.
				if _, err := io.WriteString(peer, c.responses); err != nil {
					ended <- err
					return
				}
				if _, err = io.Copy(io.Discard, peer); err == nil { // TLS ends before TCP does
					_, err = io.Copy(io.Discard, raw)
				}
				ended <- err
			}()

			o := &conn.Options{}
			if secured {
				o.TLS = func(string) (*tls.Config, error) {
					return web.Client().Transport.(*http.Transport).TLSClientConfig, nil
				}
			}
			client, err := conn.Dialer(t.Context(), o).Dial("tcp", listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			for _, piece := range c.writes {
				_, _ = io.WriteString(client, piece)
			}
			if _, err := io.ReadFull(client, make([]byte, len(c.responses))); err != nil {
				t.Fatal(err)
			}
			_ = client.Close()

			if err := <-ended; errors.Is(err, syscall.ECONNRESET) != c.reset || !c.reset && err != nil {
				t.Errorf("%s, TLS %t: the peer sees %v", name, secured, err)
			}
			_ = listener.Close()
		}
	}
}
