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

	errToken = errors.New("this needs the token in http.token_file: " +
		"send it as a bearer token, or as the password with any user name")
)

// authenticate returns nil if the request has the token, or if none is needed.
func authenticate(o Options, r *http.Request) error {
	if o.Token == nil {
		return nil
	}
	token, err := o.Token()
	if err != nil {
		return fmt.Errorf("the relay cannot use http.token_file: %w", err)
	}
	_, given, _ := r.BasicAuth()
	if scheme, bearer, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		given = strings.TrimSpace(bearer)
	}
	got, want := sha256.Sum256([]byte(given)), sha256.Sum256([]byte(token)) // hides the token's length
	if given == "" || subtle.ConstantTimeCompare(got[:], want[:]) != 1 {
		return errToken
	}
	return nil
}

func unauthorized(w http.ResponseWriter, err error) {
	w.Header().Set("WWW-Authenticate", `Basic realm="outbox-relay"`)
	plain(w, http.StatusUnauthorized, err.Error())
}

// private passes authenticated requests to serve.
func private(o Options, serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := authenticate(o, r); err != nil {
			unauthorized(w, err)
			return
		}
		serve(w, r)
	}
}

// local returns an error unless the request comes straight from a program on this machine. A browser is none, because
// any site can make it send requests. address is Options.Address.
func local(r *http.Request, address string) error {
	const only = "only local connections may do this, and this one "
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	if ip := peer.Addr().Unmap(); !ip.IsLoopback() || ip == istioInbound {
		return fmt.Errorf(only+"comes from %s; "+
			"run the command on the relay's host, with an http.address that includes 127.0.0.1", r.RemoteAddr)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if proxyHeader.MatchString(name) {
			return fmt.Errorf(only+"comes through a proxy (%.100s)", name)
		}
	}
	if host := hostOf(r.Host); !isLocalHost(host) && (host == "" || host != hostOf(address)) {
		return fmt.Errorf(only+"was addressed to %.100q; send it to 127.0.0.1 on the relay's host", r.Host)
	}
	for _, name := range []string{"Origin", "Sec-Fetch-Site"} {
		if r.Header.Get(name) != "" {
			return fmt.Errorf("a browser may not do this (%s); use the outbox-relay command", name)
		}
	}
	if r.Header.Get(ControlHeader) == "" {
		return errors.New("the header " + ControlHeader + ": 1 is missing; the outbox-relay command sends it")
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
