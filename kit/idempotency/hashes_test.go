package idempotency

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/pinned"
)

// awkwardText has an emoji and a capital letter that are newer than Unicode 15.
const awkwardText = "é\U0001FAE9\uA7CB"

// With another fingerprint, a retry after an upgrade would be refused as a different request with the same key.
func TestHashesOfRequestsArePinned(t *testing.T) {
	t.Parallel()
	post := func(contentType string, body io.Reader) *http.Request {
		r := httptest.NewRequest(http.MethodPost, "/orders?note="+awkwardText, body)
		r.Host = "Shop." + awkwardText + ":8443"
		r.Header.Set("Content-Type", contentType)
		return r
	}
	hashes := func(r *http.Request, unreadBody string) []string {
		f, err := fingerprintOf(r, []byte(unreadBody))
		kittest.Must(t, err)
		return []string{hex.EncodeToString(f.seen), f.sent}
	}

	pinned.JSON(t, hashes(post("application/json", strings.NewReader("{}")), "{}"), `[
		"0580a98944283849fad7cc6f9afaa6a7ebaa41e0b9127cd0c4ca0f6f44a9a1a1",
		"0ef88fbcdac5846a41d5af585cc0d72889ac44babbdd5e9b2e33f1ef264e8ee4"
	]`)

	form := post("application/x-www-form-urlencoded", strings.NewReader("b=2&a=1"))
	kittest.Must(t, form.ParseForm())
	pinned.JSON(t, hashes(form, ""), `[
		"4f8046d5eb756712ba7f4a3149a2838e612dbd2faa3c8fb957b3796fc29b2b2a",
		"d3b5b0703217b0424f52a94a78a8bb68f87678567eaa5240b23e74eb226d3c37"
	]`)

	var body bytes.Buffer
	w := multipart.NewWriter(&body)
	kittest.Must(t, w.WriteField("note", awkwardText))
	file, err := w.CreateFormFile("field "+awkwardText, "file "+awkwardText)
	kittest.Must(t, err)
	_, err = io.WriteString(file, "content")
	kittest.Must(t, errors.Join(err, w.Close()))
	upload := post(w.FormDataContentType(), &body)
	kittest.Must(t, upload.ParseMultipartForm(1<<10))
	pinned.JSON(t, hashes(upload, ""), `[
		"4f8046d5eb756712ba7f4a3149a2838e612dbd2faa3c8fb957b3796fc29b2b2a",
		"7eab5733cccc4702045d6d8963e6c34c9e13ccecae12c16a0c9b4738dec3da06"
	]`)
}

// During an upgrade, instances of two releases must exclude each other.
func TestHashInTheLockNameIsPinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, lockName("scope "+awkwardText, "key "+awkwardText),
		`"CONCAT('idempotency:', CRC32(DATABASE()), ':8f2eff3edfdeaec0a03513ad4f71ae95a914a911')"`)
}
