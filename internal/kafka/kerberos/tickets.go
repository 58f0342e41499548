// Package kerberos gets and caches the tickets with which sarama logs in to brokers.
//
// Given a keytab, sarama would log in to the KDC for each connection and each retry. A wrong key would then lock the
// account within seconds, and a stopped KDC would block every new connection. So only this package talks to the KDC,
// and sarama reads the tickets from a credential cache.
package kerberos

import (
	"cmp"
	"strings"
	"sync"
	"time"
)

const (
	// patience is how long Ensure waits for the KDC. It is below the time limit of one step of connecting.
	patience = 1500 * time.Millisecond
	// retryPause follows an error that cannot lock the account.
	retryPause = 3 * time.Second
	// A refused key is tried again after firstKeyPause, and then after twice as long each time, up to maxKeyPause.
	firstKeyPause = 30 * time.Second
	maxKeyPause   = 5 * time.Minute
)

// Settings say who logs in to which service.
type Settings struct {
	// Principal is name[/instance][@REALM]. The realm defaults to the default_realm of Config.
	Principal string
	// Keytab is the path of the principal's keys.
	Keytab string
	// Service is the first part of the brokers' principals. Empty means kafka.
	Service string
	// Config is the path of krb5.conf. Empty means $KRB5_CONFIG, or else /etc/krb5.conf.
	Config string
}

// ServicePrincipal returns the name of the broker on a host, without its realm.
func (s Settings) ServicePrincipal(host string) string {
	return cmp.Or(s.Service, "kafka") + "/" + strings.ToLower(strings.TrimSuffix(host, "."))
}

// Tickets holds one principal's tickets for brokers. It is safe for concurrent use, and makes one request at a time.
type Tickets struct {
	settings Settings
	file     *cacheFile
	request  func(a *account, service string) (ticket, *Error)
	// responded is account.responded. Only the running request uses it.
	responded map[string]string

	mu       sync.Mutex
	held     map[string]heldTicket // by service principal
	failures map[string]failure    // by service principal, or everyService
	keyPause time.Duration         // the last pause after a refused key
	files    fingerprint           // of the files that failures and keyPause are about
	running  chan struct{}         // closed when the current request ends; nil without one
}

// everyService is the key of a failure of the login itself.
const everyService = ""

type heldTicket struct {
	ticket
	received time.Time
	renewAge time.Duration
}

type failure struct {
	err   *Error
	until time.Time
}

// shared outlives sessions and reloads, so that the limit on a wrong key holds for the whole process.
var shared = struct {
	sync.Mutex
	tickets map[Settings]*Tickets
}{tickets: map[Settings]*Tickets{}}

// For returns the process's tickets for these settings. It does not contact the KDC.
func For(s Settings) (*Tickets, error) {
	shared.Lock()
	defer shared.Unlock()
	if t := shared.tickets[s]; t != nil {
		return t, nil
	}

	file, err := newCacheFile()
	if err != nil {
		return nil, cacheError(err)
	}
	t := &Tickets{
		settings: s, file: file, request: (*account).request, responded: map[string]string{},
		held: map[string]heldTicket{}, failures: map[string]failure{},
	}
	shared.tickets[s] = t
	return t, nil
}

// CachePath returns the path of the credential cache. It never changes.
func (t *Tickets) CachePath() string { return t.file.path }

// Ensure returns nil once the cache has a valid ticket for the broker on a host. It blocks for at most 1.5 s. A slower
// request goes on, and a later call gets its result. The error is an [Error].
func (t *Tickets) Ensure(host string) error {
	timeout := time.After(patience)
	for {
		running, err := t.advance(t.settings.ServicePrincipal(host))
		if running == nil {
			return err
		}

		select {
		case <-running:
		case <-timeout:
			return pendingError(t.settings)
		}
	}
}

// Refused reports that a broker has rejected a ticket, perhaps because its own key has changed. The next logins get new
// tickets.
func (t *Tickets) Refused() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for service, held := range t.held {
		held.renewAge = min(held.renewAge, retryPause)
		t.held[service] = held
	}
}

// advance starts a request if one is due. Without a valid ticket, it returns a request to wait for or an error.
func (t *Tickets) advance(service string) (running <-chan struct{}, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	held := t.held[service]
	age := time.Since(held.received)
	if age >= held.renewAge && t.running == nil {
		err = t.start(service)
	}
	if age < held.lifetime {
		return nil, nil
	}
	return t.running, err
}

// start begins a request, unless one with the same files has failed too recently. The caller holds t.mu.
func (t *Tickets) start(service string) error {
	a, err := loadAccount(t.settings)
	if err != nil {
		return err
	}
	if a.files != t.files {
		t.files, t.keyPause = a.files, 0
		clear(t.failures)
	}
	for _, key := range []string{everyService, service} {
		if last := t.failures[key]; time.Now().Before(last.until) {
			return last.err
		}
	}

	a.responded = t.responded
	t.running = make(chan struct{})
	go t.fetch(a, service)
	return nil
}

// fetch makes one request and records its result. It cannot be canceled: gokrb5 gives each KDC 5 s to respond.
func (t *Tickets) fetch(a *account, service string) {
	fresh, err := t.request(a, service)

	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.running)
	t.running = nil
	if err != nil {
		t.fail(service, err)
		return
	}

	t.keyPause = 0
	t.held[service] = heldTicket{ticket: fresh, received: time.Now(), renewAge: fresh.lifetime / 2}
	if err := t.file.replace(encodeCache(a, t.held)); err != nil {
		delete(t.held, service)
		t.fail(service, cacheError(err))
	}
}

func (t *Tickets) fail(service string, err *Error) {
	pause := retryPause
	if err.Cause == CauseKey {
		t.keyPause = min(max(2*t.keyPause, firstKeyPause), maxKeyPause)
		pause = t.keyPause
	}
	if err.Cause != CauseService {
		service = everyService
	}
	t.failures[service] = failure{err, time.Now().Add(pause)}
}
