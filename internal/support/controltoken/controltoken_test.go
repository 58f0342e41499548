package controltoken

import (
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve runs a program on a port of its own, and returns its address. It fails the test if the program gets a token.
func serve(t *testing.T, program http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("%s %s has a token", r.Method, r.URL)
		}
		program(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// tokenFor returns the token that a command would send to an address.
func tokenFor(address, configured string) (string, error) {
	r := httptest.NewRequest(http.MethodPost, "http://"+address+"/pause", nil)
	err := Authorize(http.DefaultTransport, r, configured)
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), err
}

func newFile(dirs ...string) *File { return NewFile(&net.TCPAddr{IP: net.IPv6zero, Port: 9733}, dirs) }

func TestACommandSendsATokenOnlyToTheProgramThatItBelongsTo(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "päth with\n100% odd characters")
	must(t, os.Mkdir(dir, 0o700))
	file := newFile(dir)
	path, token, err := file.Ensure()
	must(t, err)
	relay := serve(t, func(w http.ResponseWriter, r *http.Request) { file.Answer(w, r) })

	// ask returns the relay's response to a challenge.
	ask := func(challenge string) http.Header {
		r, _ := http.NewRequest(http.MethodHead, "http://"+relay, nil)
		r.Header.Set(challengeHeader, challenge)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Error(err)
			return nil
		}
		defer response.Body.Close()
		return response.Header
	}
	sends := func(name, value string) string {
		return serve(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(name, value) })
	}
	// proves is a program that knows the token, so that only the kind of file can make the command refuse.
	proves := func(path string) string {
		return serve(t, func(w http.ResponseWriter, r *http.Request) {
			file.Answer(w, r)
			w.Header().Set(fileHeader, url.PathEscape(path))
		})
	}
	withTokenFile := sends("WWW-Authenticate", Realm)
	link, pipe, other := filepath.Join(dir, "link.token"), filepath.Join(dir, "pipe.token"), filepath.Join(dir, "other")
	must(t, errors.Join(os.Symlink(path, link), syscall.Mkfifo(pipe, 0o600), os.Link(path, other)))

	for name, c := range map[string]struct {
		address, configured, want string
		refused                   bool
	}{
		"the relay":                             {address: relay, want: token},
		"the relay, before it reads token_file": {address: relay, configured: "secret", want: token},
		"a relay with token_file":               {address: withTokenFile, configured: "secret", want: "secret"},
		"a token_file that the command lacks":   {address: withTokenFile},
		"a program that asks for no token":      {address: serve(t, http.NotFound), configured: "secret"},
		"a program with its own login":          {address: sends("WWW-Authenticate", "Basic"), configured: "secret"},
		"a program that names the relay's file": {address: sends(fileHeader, url.PathEscape(path)), refused: true},
		"a program that passes the challenge on": {refused: true, address: serve(t,
			func(w http.ResponseWriter, r *http.Request) {
				maps.Copy(w.Header(), ask(r.Header.Get(challengeHeader)))
			})},
		"a program that repeats an earlier proof": {refused: true, address: serve(t,
			func(w http.ResponseWriter, r *http.Request) {
				r.Header.Set(challengeHeader, "earlier")
				file.Answer(w, r)
			})},
		"a file on another machine": {address: proves(filepath.Join(dir, "missing.token")), refused: true},
		"a link":                    {address: proves(link), refused: true},
		"a pipe":                    {address: proves(pipe), refused: true},
		"a file with another name":  {address: proves(other), refused: true},
	} {
		got, err := tokenFor(c.address, c.configured)
		if got != c.want || errors.Is(err, ErrNoAccess) != c.refused || err != nil && !c.refused {
			t.Errorf("%s: got %q and %v", name, got, err)
		}
	}
}

func TestTheRequestGoesToTheAddressThatGaveTheProof(t *testing.T) {
	t.Parallel()
	file := newFile(t.TempDir())
	relay := serve(t, func(w http.ResponseWriter, r *http.Request) { file.Answer(w, r) })
	r := httptest.NewRequest(http.MethodPost, "http://"+strings.Replace(relay, "127.0.0.1", "localhost", 1), nil)
	must(t, Authorize(http.DefaultTransport, r, ""))
	if r.URL.Host != relay {
		t.Errorf("the request goes to %s, want %s", r.URL.Host, relay)
	}
}

func TestTheFileIsPrivateAndIsReplacedWhenItIsDamaged(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(path string) error{
		"deleted":   os.Remove,
		"readable":  func(path string) error { return os.Chmod(path, 0o640) },
		"rewritten": func(path string) error { return os.WriteFile(path, []byte("chosen"), 0o600) },
		"a link":    func(path string) error { return errors.Join(os.Remove(path), os.Symlink("elsewhere", path)) },
	} {
		dir := t.TempDir()
		file := newFile(filepath.Join(dir, "missing"), dir)
		path, first, err := file.Ensure()
		must(t, err)
		if _, again, _ := file.Ensure(); again != first || path != filepath.Join(dir, "outbox-relay-9733.token") {
			t.Errorf("%s has %q and then %q", path, first, again)
		}

		must(t, damage(path))
		_, second, err := file.Ensure()
		must(t, err)
		stored, err := os.ReadFile(path)
		must(t, err)
		info, err := os.Lstat(path)
		must(t, err)
		files, err := os.ReadDir(dir)
		must(t, err)
		if second == first || string(stored) != second+"\n" || info.Mode() != 0o600 || len(files) != 1 {
			t.Errorf("%s: the token is %q, and the file has %q and mode %v, among %v", name, second, stored, info.Mode(), files)
		}
	}
}

// Two containers can share a volume and listen on the same port.
func TestRelaysThatShareAFileKeepTheirOwnTokens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	one, two := newFile(dir), newFile(dir)
	for _, file := range []*File{one, two, one, two} {
		got, err := tokenFor(serve(t, func(w http.ResponseWriter, r *http.Request) { file.Answer(w, r) }), "")
		if _, want, _ := file.Ensure(); err != nil || got != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}

	one.Remove()
	_, err := os.Stat(filepath.Join(dir, two.name))
	must(t, err)
}
