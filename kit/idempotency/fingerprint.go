package idempotency

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"outbox-relay/internal/support/stable"
)

// fingerprint identifies a request. It has two parts, so that older releases and other languages, which know only the
// first, can share the table.
type fingerprint struct {
	// seen covers the method, the URL and the body as they reach the middleware.
	seen []byte
	// sent covers what the client sent and outer middleware may have taken away: the host, the original URL and a parsed
	// form. It is empty in a row that an older release stored.
	sent string
}

// unknownBody is fingerprint.sent if outer middleware has read a body that is no form.
const unknownBody = "unknown"

func (stored fingerprint) matches(f fingerprint) bool {
	return bytes.Equal(stored.seen, f.seen) && (stored.sent == "" || stored.sent == f.sent && f.sent != unknownBody)
}

func fingerprintOf(r *http.Request, body []byte) (fingerprint, error) {
	seen, sent := sha256.New(), sha256.New()
	fmt.Fprintf(seen, "%s %s\n%s", r.Method, r.URL.RequestURI(), body)
	target := r.URL
	if original, err := url.ParseRequestURI(r.RequestURI); err == nil {
		target = original
	}
	fmt.Fprint(sent, stable.QuoteAll(site(cmp.Or(r.Host, r.URL.Host)), target.RequestURI()))
	var err error
	switch {
	case len(body) > 0:
	case r.MultipartForm != nil && len(r.MultipartForm.Value)+len(r.MultipartForm.File) > 0:
		err = writeMultipart(sent, r.MultipartForm)
	case r.ContentLength != 0 && len(r.PostForm) > 0:
		fmt.Fprint(sent, r.PostForm.Encode())
	case r.ContentLength > 0:
		return fingerprint{seen.Sum(nil), unknownBody}, nil
	}
	return fingerprint{seen.Sum(nil), hex.EncodeToString(sent.Sum(nil))}, err
}

// site returns the name in a Host header. Ports and IP addresses are left out: a retry may go to another replica.
func site(host string) string {
	name := strings.Map(stable.ToLower, (&url.URL{Host: host}).Hostname())
	if _, err := netip.ParseAddr(name); err == nil {
		return ""
	}
	return name
}

func writeMultipart(w io.Writer, form *multipart.Form) error {
	fmt.Fprint(w, stable.Quote(url.Values(form.Value).Encode()))
	for _, field := range slices.Sorted(maps.Keys(form.File)) {
		for _, part := range form.File[field] {
			fmt.Fprintf(w, "%s %d ", stable.QuoteAll(field, part.Filename), part.Size)
			file, err := part.Open()
			if err != nil {
				return err
			}
			_, err = io.Copy(w, file)
			file.Close()
			if err != nil {
				return err
			}
		}
	}
	return nil
}
