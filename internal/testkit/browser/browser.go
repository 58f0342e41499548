// Package browser tests pages in headless Chromium.
package browser

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// Browser drives one tab of headless Chromium over the DevTools pipe, which carries NUL-terminated JSON.
type Browser struct {
	t       *testing.T
	in, out *os.File
	replies *bufio.Reader
	session string
	calls   int

	screenshots string
}

type params map[string]any

func findBrowser() (string, error) {
	for _, name := range []string{os.Getenv("CHROMIUM"), "chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", &sandbox.MissingError{Need: "chromium", For: "the page test", Remedy: "install it or set CHROMIUM"}
}

// Start runs a browser until the test ends. Screenshots go to the given folder, or nowhere if that is empty.
func Start(t *testing.T, screenshots string) *Browser {
	sandbox.NeedServers(t)
	path, err := findBrowser()
	sandbox.Require(t, err)
	//nolint:usetesting // TempDir fails the test if a dying browser process still writes to it
	profile, err := os.MkdirTemp("", "outbox-relay-browser-")
	sandbox.Require(t, err)
	cmd := exec.Command(path, "--headless", "--remote-debugging-pipe", "--disable-gpu", "--disable-quic",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--disable-dev-shm-usage", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--no-proxy-server",
		"--user-data-dir="+profile, "about:blank")
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--no-sandbox") // Chromium does not start as root otherwise
	}
	childIn, in, err := os.Pipe()
	sandbox.Require(t, err)
	out, childOut, err := os.Pipe()
	sandbox.Require(t, err)
	cmd.ExtraFiles = []*os.File{childIn, childOut}
	chromium := sandbox.RunProcess(t, cmd)
	childIn.Close()
	childOut.Close()
	t.Cleanup(func() {
		_ = syscall.Kill(-chromium.Pid(), syscall.SIGKILL) // with its children
		<-chromium.Exited()
		in.Close()
		out.Close()
		os.RemoveAll(profile)
	})
	b := &Browser{t: t, screenshots: screenshots, in: in, out: out, replies: bufio.NewReader(out)}
	target := b.call("Target.createTarget", params{"url": "about:blank"}).TargetID
	b.session = b.call("Target.attachToTarget", params{"targetId": target, "flatten": true}).SessionID
	b.Emulate(1400, 1000, "light")
	return b
}

// callResult holds the result fields of all methods used here.
type callResult struct {
	TargetID, SessionID string
	Data                []byte
	Result              struct{ Value any }
	ExceptionDetails    json.RawMessage
}

func (b *Browser) call(method string, p params) callResult {
	b.t.Helper()
	b.calls++
	request := params{"id": b.calls, "method": method, "params": p}
	if b.session != "" {
		request["sessionId"] = b.session
	}
	text, _ := json.Marshal(request)
	_, err := b.in.Write(append(text, 0))
	sandbox.Require(b.t, err)
	sandbox.Require(b.t, b.out.SetReadDeadline(time.Now().Add(5*time.Minute)))
	for {
		text, err := b.replies.ReadBytes(0)
		sandbox.Require(b.t, err)
		var reply struct {
			ID     int
			Result callResult
			Error  json.RawMessage
		}
		sandbox.Require(b.t, json.Unmarshal(text[:len(text)-1], &reply))
		if reply.Error != nil || reply.Result.ExceptionDetails != nil {
			b.t.Fatalf("%s %v: %s", method, p, text)
		}
		if reply.ID == b.calls {
			return reply.Result
		}
	}
}

// Eval formats and evaluates a JavaScript expression, and returns its value as text.
func (b *Browser) Eval(format string, args ...any) string {
	b.t.Helper()
	return fmt.Sprint(b.call("Runtime.evaluate", params{"expression": fmt.Sprintf(format, args...)}).Result.Value)
}

// WaitFor waits until an element matches the selector.
func (b *Browser) WaitFor(selector string) {
	b.t.Helper()
	b.wait(selector, func() bool { return b.Eval("document.querySelector(%q) !== null", selector) == "true" })
}

// WaitText waits until Text matches a regular expression.
func (b *Browser) WaitText(selector, pattern string) {
	b.t.Helper()
	re := regexp.MustCompile(pattern)
	b.wait(selector+" with "+pattern, func() bool { return re.MatchString(b.Text(selector)) })
}

func (b *Browser) wait(what string, found func() bool) {
	b.t.Helper()
	if !sandbox.Within(5*time.Minute, found) {
		b.t.Fatalf("no %s on the page:\n%s", what, b.Eval("document.body.innerText"))
	}
}

// Open loads a page.
func (b *Browser) Open(url string) {
	b.t.Helper()
	b.call("Page.navigate", params{"url": url})
}

// Emulate sets the size of the window and its color scheme, "light" or "dark".
func (b *Browser) Emulate(width, height int, scheme string) {
	b.t.Helper()
	b.call("Emulation.setDeviceMetricsOverride",
		params{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false})
	b.call("Emulation.setEmulatedMedia", params{"features": []params{{"name": "prefers-color-scheme", "value": scheme}}})
}

// Text returns the text of the selected elements, joined by "|".
func (b *Browser) Text(selector string) string {
	b.t.Helper()
	return b.Eval(`[...document.querySelectorAll(%q)].map(e => e.textContent).join("|")`, selector)
}

// Shows fails the test unless Text returns want.
func (b *Browser) Shows(selector, want string) {
	b.t.Helper()
	if got := b.Text(selector); got != want {
		b.t.Errorf("%s shows %q, want %q", selector, got, want)
	}
}

// Screenshot writes name.png, if Start was given a folder.
func (b *Browser) Screenshot(name string) {
	b.t.Helper()
	if b.screenshots != "" {
		png := b.call("Page.captureScreenshot", params{}).Data
		sandbox.Require(b.t, os.WriteFile(filepath.Join(b.screenshots, name+".png"), png, 0o644))
	}
}
