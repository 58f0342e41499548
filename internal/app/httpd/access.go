package httpd

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/controltoken"
)

// ControlHeader must be in a request that changes something. A page of another site cannot send it without a CORS
// preflight, which is never granted.
const ControlHeader = "Outbox-Relay-Control"

var (
	// proxyHeader matches the headers that reverse proxies and the sidecars of service meshes add.
	proxyHeader = regexp.MustCompile(
		`(?i)^(Forwarded|Via|X-Real-Ip|X-Request-Id|(X-Forwarded|X-Original|X-Envoy|X-Istio|L5d|Dapr)-.*)$`)
	// istioInbound is where an Istio sidecar connects from, also when it forwards plain TCP and adds no header.
	istioInbound = netip.AddrFrom4([4]byte{127, 0, 0, 6})
)

// access decides who may read the status and who may control the relay. The probes and the metrics do not ask it.
//
//	          with http.token_file       without it
//	read      anyone with that token     anyone on this machine
//	control   a program on this machine  a program on this machine
//	          with that token            with the relay's own token
type access struct {
	address string // Options.Address

	// Exactly one of these is set.
	configured func() (string, error)
	own        *controltoken.File
}

// refusal is the response to a request that is not allowed.
type refusal struct {
	code int
	text string
}

func (no *refusal) send(w http.ResponseWriter) {
	if no.code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", controltoken.Realm)
	}
	plain(w, no.code, no.text)
}

// toRead returns nil if the request may see the status, the page and the reason in /readyz.
func (a access) toRead(r *http.Request) *refusal {
	if a.configured != nil {
		return a.needToken(r)
	}
	if err := fromThisMachine(r, a.address); err != nil {
		return &refusal{http.StatusForbidden, "without http.token_file, only the relay's own machine may read this, " +
			"and this request " + err.Error() + "; use 127.0.0.1 on that machine, kubectl port-forward or an SSH " +
			"tunnel, or set http.token_file and send that token"}
	}
	return nil
}

// toControl returns nil if the request may change something. A browser may not, because any site can make it send
// requests.
func (a access) toControl(r *http.Request) *refusal {
	if err := fromThisMachine(r, a.address); err != nil {
		return &refusal{http.StatusForbidden, "only local connections may do this, and this one " + err.Error() +
			"; run the command on the relay's host, or with kubectl exec"}
	}
	for _, name := range []string{"Origin", "Sec-Fetch-Site"} {
		if r.Header.Get(name) != "" {
			return &refusal{http.StatusForbidden, "a browser may not do this (" + name + "); use the outbox-relay command"}
		}
	}
	if r.Header.Get(ControlHeader) == "" {
		return &refusal{
			http.StatusForbidden, "the header " + ControlHeader + ": 1 is missing; the outbox-relay command sends it",
		}
	}
	return a.needToken(r)
}

// needToken returns nil if the request has the configured token, or the relay's own token if none is configured.
func (a access) needToken(r *http.Request) *refusal {
	if a.configured != nil {
		token, err := a.configured()
		switch {
		case err != nil:
			return &refusal{http.StatusUnauthorized, "the relay cannot use http.token_file: " + err.Error()}
		case !hasToken(r, token):
			return &refusal{http.StatusUnauthorized, "this needs the token in http.token_file: " +
				"send it as a bearer token, or as the password with any user name"}
		}
		return nil
	}

	path, token, err := a.own.Ensure()
	switch {
	case err != nil:
		return &refusal{http.StatusUnauthorized, err.Error()}
	case !hasToken(r, token):
		return &refusal{http.StatusUnauthorized, "only the relay's own user and root may do this; as one of them, " +
			"run the outbox-relay command of the relay's version, or send the contents of " + path + " as a bearer token"}
	}
	return nil
}

func hasToken(r *http.Request, token string) bool {
	_, given, _ := r.BasicAuth()
	if scheme, bearer, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		given = strings.TrimSpace(bearer)
	}
	got, want := sha256.Sum256([]byte(given)), sha256.Sum256([]byte(token)) // hides the token's length
	return given != "" && subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

// private passes the requests that may read the status to serve. It answers a command that asks for the token file.
func (a access) private(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if no := a.toRead(r); no != nil {
			no.send(w)
		} else if a.own == nil || !a.own.Answer(w, r) {
			serve(w, r)
		}
	}
}

// fromThisMachine returns an error unless the request comes straight from this machine and is addressed to it. The
// address matters because another site can make its own name resolve to 127.0.0.1, and then read through a browser.
// The error's text continues a sentence about the request. address is Options.Address.
func fromThisMachine(r *http.Request, address string) error {
	host := hostOf(r.Host)
	toConfiguredHost := host != "" && host == hostOf(address)

	// A relay that listens on one address, such as 10.0.0.7, has no loopback port. Its own machine calls from there.
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	ip := peer.Addr().Unmap()
	own, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	fromConfiguredHost := toConfiguredHost && own != nil && ip == own.AddrPort().Addr().Unmap()
	if !ip.IsLoopback() && !fromConfiguredHost || ip == istioInbound {
		return errors.New("comes from " + r.RemoteAddr)
	}

	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if proxyHeader.MatchString(name) {
			return fmt.Errorf("comes through a proxy (%.100s)", name)
		}
	}
	if !isLocalHost(host) && !toConfiguredHost {
		return fmt.Errorf("was addressed to %.100q", r.Host)
	}
	return nil
}

// hostOf returns the host of an address that may lack a port, in lower case.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.Trim(address, "[]."))
}

func isLocalHost(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}
