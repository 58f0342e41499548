package textfile

import (
	"bytes"
	"crypto/tls"
	"errors"
)

// ErrEncryptedKey is the error for a PEM key that needs a passphrase.
var ErrEncryptedKey = errors.New("the key is encrypted")

// KeyPair is tls.LoadX509KeyPair with the size limit of Read.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}

	pair, err := tls.X509KeyPair(Decode(cert), Decode(key))
	if err != nil && bytes.Contains(Decode(key), []byte("ENCRYPTED")) { // in the label, or in the header Proc-Type
		err = ErrEncryptedKey
	}
	return pair, err
}
