package mysqlconn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/problem"
)

var (
	errDenied    = mysql.NewError(mysql.ER_ACCESS_DENIED_ERROR, "Access denied")
	errUntrusted = x509.UnknownAuthorityError{}
	errBlocked   = mysql.NewError(codeHostBlocked, "Host is blocked")
	errLockedOut = mysql.NewError(codeAccountBlocked, "Account is blocked")
)

// loginRig is a process with a backoff, and a server that gives each login the same result. Its tests replace the
// backoff of the process, so they do not run in parallel.
type loginRig struct {
	login       Login
	credentials Credentials
	ip          string
	result      error
}

func newLoginRig(t *testing.T, result error) *loginRig {
	t.Helper()
	EnableBackoff()
	t.Cleanup(func() { backoffs.Store(nil) })

	r := &loginRig{ip: "192.0.2.1", result: result, credentials: Credentials{Password: "old", TLS: &tls.Config{}}}
	r.login = Login{Address: "db:3306", User: "relay", Lookup: func(context.Context, string) ([]string, error) {
		return []string{r.ip}, nil
	}}
	return r
}

// attempt reports whether a login has reached the server, and how the login ended.
func (r *loginRig) attempt() (reached bool, failure *ConnectError) {
	failure = Attempt(context.Background(), r.login, r.credentials, func(Credentials, time.Time) error {
		reached = true
		return r.result
	})
	return reached, failure
}

func TestWhenARefusedLoginReachesTheServerAgain(t *testing.T) {
	type events map[int]func(*loginRig)
	password := func(text string) func(*loginRig) { return func(r *loginRig) { r.credentials.Password = text } }
	result := func(err error) func(*loginRig) { return func(r *loginRig) { r.result = err } }
	broke := func(r *loginRig) { SessionBroke(r.login) }
	takeOver := func(*loginRig) { TakingOver() }
	newCA := func(r *loginRig) { r.credentials.TLS = &tls.Config{RootCAs: x509.NewCertPool()} }
	newCertificate := func(r *loginRig) {
		r.credentials.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{{1}}}}}
	}
	alert := &net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}

	for name, c := range map[string]struct {
		result  error
		seconds int
		events  events
		want    []int // the seconds at which a login reaches the server
	}{
		"a wrong password":            {errDenied, 700, nil, []int{0, 30, 120, 360, 600}},
		"a wrong CA":                  {errUntrusted, 130, nil, []int{0, 30, 120}},
		"a refused certificate":       {alert, 40, nil, []int{0, 30}},
		"no common TLS version":       {errors.New("writeAuthHandshake: tls: unsupported version"), 40, nil, []int{0, 30}},
		"a blocked host":              {errBlocked, 35, nil, []int{0, 10, 20, 30}},
		"a locked account":            {errLockedOut, 35, nil, []int{0, 10, 20, 30}},
		"a server that is down":       {syscall.ECONNREFUSED, 3, nil, []int{0, 1, 2}},
		"a name that is missing":      {&net.DNSError{IsNotFound: true}, 3, nil, []int{0, 1, 2}},
		"too many connections":        {mysql.NewError(mysql.ER_CON_COUNT_ERROR, "full"), 3, nil, []int{0, 1, 2}},
		"a reload":                    {errDenied, 40, events{5: func(*loginRig) { RetryLogins() }}, []int{0, 5, 30}},
		"a new password":              {errDenied, 40, events{5: password("new")}, []int{0, 5, 30}},
		"two refused passwords":       {errDenied, 20, events{5: password("new"), 6: password("old")}, []int{0, 5}},
		"a new CA":                    {errUntrusted, 20, events{5: newCA}, []int{0, 5}},
		"a new certificate":           {alert, 20, events{5: newCertificate}, []int{0, 5}},
		"a password that is not sent": {errUntrusted, 20, events{5: password("new")}, []int{0}},
		"another TLS mode": {
			errUntrusted, 20, events{5: func(r *loginRig) { r.credentials.TLS = &tls.Config{InsecureSkipVerify: true} }},
			[]int{0, 5},
		},
		"another name to verify": {
			errUntrusted, 20, events{5: func(r *loginRig) { r.credentials.TLS = &tls.Config{ServerName: "db"} }}, []int{0, 5},
		},
		"a new IAM token": {
			errDenied, 35, events{0: password("X-Amz-Signature=1"), 5: password("X-Amz-Signature=2")}, []int{0, 10, 20, 30},
		},
		"a wrong CA with an IAM token": {errUntrusted, 130, events{0: password("X-Amz-Signature=1")}, []int{0, 30, 120}},
		"another user":                 {errDenied, 20, events{5: func(r *loginRig) { r.login.User = "other" }}, []int{0, 5}},
		"a name that moves":            {errDenied, 20, events{5: func(r *loginRig) { r.ip = "192.0.2.2" }}, []int{0, 5}},
		"another name of the server": {
			errDenied, 20, events{5: func(r *loginRig) { r.login.Address = "192.0.2.1:3306" }}, []int{0},
		},
		"broken sessions get one login in each wait": {
			errDenied, 130, events{5: broke, 6: broke, 40: broke, 41: broke}, []int{0, 5, 30, 40, 120},
		},
		"takeovers and broken sessions share one login in each wait": {
			errDenied, 130, events{5: takeOver, 6: takeOver, 7: broke, 40: broke, 41: takeOver}, []int{0, 5, 30, 40, 120},
		},
		"sessions that break before the first refusal": {
			errDenied, 40, events{0: result(nil), 1: func(r *loginRig) { r.result = errDenied; broke(r) }, 2: broke},
			[]int{0, 1, 31},
		},
		"another user's session breaks": {
			errDenied, 20, events{5: func(*loginRig) { SessionBroke(Login{User: "other"}) }}, []int{0},
		},
		"a failover is retried quickly until a server responds": {
			errDenied, 20, events{4: result(syscall.ECONNREFUSED), 5: broke, 7: result(errDenied)}, []int{0, 5, 6, 7},
		},
		"a success ends the backoff": {
			errDenied, 160, events{119: result(nil), 122: result(errDenied)}, []int{0, 30, 120, 121, 122, 152},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLoginRig(t, c.result)
				var got []int
				for second := range c.seconds {
					if event := c.events[second]; event != nil {
						event(r)
					}

					reached, failure := r.attempt()
					if reached {
						got = append(got, second)
					} else if failure == nil || !errors.Is(failure, c.result) {
						t.Fatalf("after %d s the login fails with %v", second, failure)
					}
					time.Sleep(time.Second)
				}

				if !slices.Equal(got, c.want) {
					t.Errorf("logins reached the server after %v seconds, want %v", got, c.want)
				}
			})
		})
	}
}

func TestSessionsThatReconnectTogetherRiskOneRefusal(t *testing.T) {
	const sessions, quick = 8, 100 * time.Millisecond
	for name, c := range map[string]struct {
		result     error
		takes      time.Duration // 0 means until the deadline
		wantLogins int32
		wantTime   time.Duration
	}{
		"refused":               {errDenied, quick, 1, quick},
		"accepted":              {nil, quick, sessions, 2 * quick},
		"the server has frozen": {context.DeadlineExceeded, 0, sessions, DefaultTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, began := newLoginRig(t, c.result), time.Now()
				var logins atomic.Int32
				connect := func(_ Credentials, deadline time.Time) error {
					logins.Add(1)
					if time.Sleep(c.takes); c.takes == 0 {
						time.Sleep(time.Until(deadline))
					}
					return c.result
				}

				var all sync.WaitGroup
				for range sessions {
					all.Go(func() {
						if failure := Attempt(t.Context(), r.login, r.credentials, connect); (failure == nil) != (c.result == nil) {
							t.Errorf("the login ends with %v", failure)
						}
					})
				}
				all.Wait()

				if took := time.Since(began); logins.Load() != c.wantLogins || took != c.wantTime {
					t.Errorf("%d logins in %v, want %d in %v", logins.Load(), took, c.wantLogins, c.wantTime)
				}
			})
		})
	}
}

func TestALoginThatHangsDelaysNoLaterLogin(t *testing.T) {
	for name, refusedBefore := range map[string]bool{"without a refusal": false, "during a backoff": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLoginRig(t, errDenied)
				if refusedBefore {
					r.attempt()
					RetryLogins()
				}

				var hanging sync.WaitGroup
				defer hanging.Wait()
				hanging.Go(func() {
					_ = Attempt(t.Context(), r.login, r.credentials, func(_ Credentials, deadline time.Time) error {
						time.Sleep(time.Until(deadline))
						return context.DeadlineExceeded
					})
				})
				time.Sleep(DefaultTimeout / 2)

				began := time.Now()
				if reached, _ := r.attempt(); reached == refusedBefore || time.Since(began) != 0 {
					t.Errorf("the second login reached the server: %t, after %v", reached, time.Since(began))
				}
			})
		})
	}
}

func TestTheRememberedRefusalsAreLimited(t *testing.T) {
	t.Parallel()
	var a account
	for i := range 3 * maxRefusals {
		a.refuse(Credentials{Password: strings.Repeat("x", i)}, &ConnectError{Err: errDenied}, time.Now())
	}
	if len(a.refusals) != maxRefusals {
		t.Errorf("%d refusals are remembered", len(a.refusals))
	}
}

func TestALockoutKeepsItsOriginalCause(t *testing.T) {
	for name, c := range map[string]struct {
		cause, lockout      error
		wantWhat, wantSteps []string
	}{
		"host":    {errUntrusted, errBlocked, []string{"blocks this host", "not trusted"}, []string{"tls.ca", "host_cache"}},
		"account": {errDenied, errLockedOut, []string{"is locked", "Access denied"}, []string{"_file", "UNLOCK"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLoginRig(t, c.cause)
			r.attempt()
			r.result, r.login.PasswordKey = c.lockout, "source.password_file" // another connection meets the lockout

			for range 2 * maxRefusals {
				RetryLogins()
				_, failure := r.attempt()
				p := problem.From(problem.MySQLUnavailable, failure)
				for i := range c.wantWhat {
					if strings.Count(p.What, c.wantWhat[i]) != 1 || !strings.Contains(p.Steps.Line(), c.wantSteps[i]) {
						t.Fatalf("the problem is %q", p.Line())
					}
				}
			}
		})
	}
}

func TestEveryLoginOfALibraryUserReachesTheServer(t *testing.T) {
	r := &loginRig{login: Login{Address: "192.0.2.1:3306"}, result: errDenied}
	SessionBroke(r.login)
	for range 2 {
		if reached, _ := r.attempt(); !reached {
			t.Fatal("a login was held back, although the backoff is not enabled")
		}
	}
}

func TestAMissingNameIsPermanentButNoRefusal(t *testing.T) {
	t.Parallel()
	missing := &ConnectError{Err: &net.DNSError{IsNotFound: true}}
	if !missing.Lasting() || LoginRefused(missing) || !LoginRefused(&ConnectError{Err: errLockedOut}) {
		t.Error("a missing name or a locked account is classified wrongly")
	}
}

func TestAWarningAboutARefusedLoginEndsSoonAfterItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newLoginRig(t, nil)
		var corrected atomic.Bool
		w := &AddressWatch{route: route{interval: MoveInterval}}
		newWatchSet().start(t.Context(), w, func(context.Context) (bool, *ConnectError) {
			if corrected.Load() {
				return false, nil
			}
			return false, &ConnectError{Err: errDenied}
		})
		defer w.Stop()

		time.Sleep(2*MoveInterval + time.Second)
		before := w.Warning()
		corrected.Store(true)
		time.Sleep(refusalRecheck)
		if before == "" || w.Warning() != "" {
			t.Errorf("the warning was %q, and is now %q", before, w.Warning())
		}
	})
}
