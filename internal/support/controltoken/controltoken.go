// Package controltoken lets only a relay's own user and root control a relay that has no http.token_file.
//
// The relay writes a random token to a file that only its user can read. A command cannot work out where that file is,
// because the relay may have another working directory and other settings. So the command asks the program that listens
// on the port. That program may not be the relay, and could name any file, such as the token of another relay. The
// command therefore sends a random challenge, and uses the file only if the response proves that the program already
// knows its contents. The proof includes the address of the connection, so a program cannot pass the challenge on to a
// relay that listens elsewhere.
package controltoken

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// Realm is the WWW-Authenticate header with which a relay asks for a token.
const Realm = `Basic realm="outbox-relay"`

const (
	challengeHeader = "Outbox-Relay-Challenge"
	fileHeader      = "Outbox-Relay-Token-File"
	proofHeader     = "Outbox-Relay-Proof"

	fileSuffix = ".token"
	maxBytes   = 128
)

// ErrNoAccess is wrapped by the errors of Authorize that mean that this process cannot obtain the relay's token.
var ErrNoAccess = errors.New("only the relay's own user and root can control it")

// File is the token file of one listening relay. It is safe for concurrent use.
type File struct {
	name string
	dirs []string

	mu          sync.Mutex // guards path and token, which are empty until the first write
	path, token string
}

// NewFile writes nothing yet. The file will be in the first of dirs that can hold it. It is named after the address on
// which the relay listens, because several relays may share a directory.
func NewFile(listening *net.TCPAddr, dirs []string) *File {
	name := "outbox-relay-"
	if !listening.IP.IsUnspecified() {
		name += listening.IP.String() + "-"
	}
	return &File{name: name + strconv.Itoa(listening.Port) + fileSuffix, dirs: dirs}
}

// Ensure returns the file's path and its token. It writes a new token on the first call, and again if the file has been
// deleted, replaced or made readable by others.
func (f *File) Ensure() (path, token string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.intactLocked() {
		return f.path, f.token, nil
	}

	var failures []string
	for _, dir := range f.dirs {
		f.path, f.token = filepath.Join(dir, f.name), rand.Text()
		err := write(f.path, f.token)
		if err == nil {
			return f.path, f.token, nil
		}
		failures = append(failures, err.Error())
	}
	return "", "", fmt.Errorf("the relay cannot write its token file (%s); make one of these directories writable "+
		"and free space in it, or set http.token_file", strings.Join(failures, "; "))
}

// Remove deletes the file, unless another relay has replaced it.
func (f *File) Remove() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.intactLocked() {
		_ = os.Remove(f.path) // a token that is left behind opens nothing, because each relay makes a new one
	}
}

func (f *File) intactLocked() bool {
	stored, err := read(f.path)
	return err == nil && stored == f.token
}

// Answer adds the file's path and the proof to the response, if the request has a challenge. It adds nothing if the
// file cannot be written. The caller then sends no token, and the refusal reports the reason.
func (f *File) Answer(w http.ResponseWriter, r *http.Request) (challenged bool) {
	challenge := r.Header.Get(challengeHeader)
	if challenge == "" {
		return false
	}
	if path, token, err := f.Ensure(); err == nil {
		w.Header().Set(fileHeader, url.PathEscape(path))
		w.Header().Set(proofHeader, proof(token, fmt.Sprint(r.Context().Value(http.LocalAddrContextKey)), challenge))
	}
	return true
}

// Authorize asks the program that request is addressed to which token it needs, and adds that token to request. That is
// either the token from the relay's own file, or configured, which is the token in http.token_file and may be empty. A
// program that asks for neither gets none. An error of transport is returned as it is.
func Authorize(transport http.RoundTripper, request *http.Request, configured string) error {
	var peer string
	ctx := httptrace.WithClientTrace(request.Context(), &httptrace.ClientTrace{
		GotConn: func(c httptrace.GotConnInfo) { peer = c.Conn.RemoteAddr().String() },
	})
	status := url.URL{Scheme: request.URL.Scheme, Host: request.URL.Host, Path: "/status"}
	question, err := http.NewRequestWithContext(ctx, http.MethodHead, status.String(), http.NoBody)
	if err != nil {
		return err
	}
	challenge := rand.Text()
	question.Header.Set(challengeHeader, challenge)
	response, err := transport.RoundTrip(question)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	var token string
	switch {
	case response.Header.Get(fileHeader) != "":
		if token, err = provenToken(response.Header, peer, challenge); err != nil {
			return err
		}
	case response.Header.Get("WWW-Authenticate") == Realm && configured != "":
		token = configured
	default:
		return nil
	}

	request.URL.Host = peer // a name such as localhost has several addresses, and another program may have the next one
	request.Header.Set("Authorization", "Bearer "+token)
	return nil
}

// provenToken returns the contents of the file that a response names, if the response proves that peer knows them.
func provenToken(response http.Header, peer, challenge string) (string, error) {
	path, _ := url.PathUnescape(response.Get(fileHeader)) // read refuses the empty path that an error leaves
	token, err := read(path)
	if errors.Is(err, fs.ErrPermission) {
		return "", fmt.Errorf("%w, and this user cannot read its token file %.300q; "+
			"run the command with sudo, or set http.token_file to a file that both users can read", ErrNoAccess, path)
	}
	if err != nil || !hmac.Equal([]byte(response.Get(proofHeader)), []byte(proof(token, peer, challenge))) {
		return "", fmt.Errorf("%w, and %.300q is not the token file of the program on that port; "+
			"if the relay runs in a container or behind a forwarded port, run the command there, "+
			"for example with kubectl exec; otherwise correct http.address", ErrNoAccess, path)
	}
	return token, nil
}

func proof(token, address, challenge string) string {
	mac := hmac.New(sha256.New, []byte(token))
	mac.Write([]byte(address + " " + challenge))
	return hex.EncodeToString(mac.Sum(nil))
}

// write replaces the file with a new one, so that it follows no link and keeps no owner or mode of the previous file.
func write(path, token string) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*"+fileSuffix) // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())

	_, err = file.WriteString(token + "\n")
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	if _, err := read(file.Name()); err != nil { // some file systems ignore the mode
		return err
	}
	return os.Rename(file.Name(), path)
}

// read returns the token in a file that only its owner can read. The path may come from an unknown program while this
// process is root, so read opens no other name, follows no link to a device, and does not wait for a pipe.
func read(path string) (string, error) {
	if !strings.HasSuffix(path, fileSuffix) {
		return "", fs.ErrInvalid
	}
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() || info.Mode().Perm()&0o077 != 0 {
		return "", fmt.Errorf("%s is not a private file: its mode is %v", path, info.Mode())
	}
	text, err := io.ReadAll(io.LimitReader(file, maxBytes))
	return strings.TrimSpace(string(text)), err
}
