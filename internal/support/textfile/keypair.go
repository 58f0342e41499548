package textfile

import (
	"bytes"
	"crypto/tls"
	"errors"
)

// ErrEncryptedKey is the error for a PEM key that needs a passphrase.
var ErrEncryptedKey = errors.New("the key is encrypted")

// KeyPair is tls.LoadX509KeyPair for files that ReadText reads.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadText(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadText(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}

	pair, err := tls.X509KeyPair(cert, key)
	if err != nil && bytes.Contains(key, []byte("ENCRYPTED")) { // in the label, or in the header Proc-Type
		err = ErrEncryptedKey
	}
	return pair, err
}
