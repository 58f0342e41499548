package textfile

import "crypto/tls"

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
	return tls.X509KeyPair(Decode(cert), Decode(key))
}
