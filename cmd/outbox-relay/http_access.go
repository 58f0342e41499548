package main

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"outbox-relay/config"
	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/textfile"
)

// httpOptions returns the server's options for the http section. Its files are read at each use, to allow renewal.
func httpOptions(cfg *config.Config, log *slog.Logger) httpd.Options {
	h := cfg.HTTP
	o := httpd.Options{Address: h.Address, TokenDirs: tokenDirs(cfg), Logger: log}
	if h.TokenFile != "" {
		o.Token = h.Token
	}
	if h.TLS.Cert != "" {
		c := &serverCertificate{files: h.TLS, log: log}
		_, _ = c.get(nil) // the configuration's check has reported any error
		o.TLS = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: c.get}
	}
	return o
}

// tokenDirs returns where the relay tries to write its own token. The checkpoint's directory comes first, because a
// service may have a private /tmp and /var/tmp, in which root's commands would not find the file.
func tokenDirs(cfg *config.Config) []string {
	first := cfg.Each()[0]
	beside := setup.Absolute(filepath.Dir(first.Checkpoint.Path))
	return slices.Compact([]string{beside, setup.SpoolDir(first), setup.Absolute(os.TempDir())})
}

// serverCertificate keeps the last usable certificate, so that probes pass while a renewal has replaced only one file.
type serverCertificate struct {
	files config.HTTPTLS
	log   *slog.Logger

	mu      sync.Mutex
	last    *tls.Certificate
	failing bool
}

func (c *serverCertificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pair, err := textfile.KeyPair(c.files.Cert, c.files.Key)
	switch {
	case err == nil:
		c.last = &pair
	case c.last == nil:
		return nil, err
	case !c.failing:
		c.log.Warn("cannot read http.tls; using the previous certificate", "err", err)
	}
	c.failing = err != nil
	return c.last, nil
}

var errOtherCertificate = errors.New("its certificate is not the one in http.tls.cert")

// pinnedTLS returns client settings that accept only the first certificate in file. That needs no CA, and the
// certificate need not name a loopback address.
func pinnedTLS(file string) (*tls.Config, error) {
	rest, err := textfile.ReadText(file)
	if err != nil {
		return nil, fmt.Errorf("http.tls.cert: %w", err)
	}
	var block *pem.Block
	for block == nil || block.Type != "CERTIFICATE" {
		block, rest = pem.Decode(rest)
		if block == nil {
			return nil, fmt.Errorf("http.tls.cert: %s holds no PEM certificate", file)
		}
	}
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection compares the certificate itself
		VerifyConnection: func(s tls.ConnectionState) error {
			if !bytes.Equal(s.PeerCertificates[0].Raw, block.Bytes) {
				return errOtherCertificate
			}
			return nil
		},
	}, nil
}
