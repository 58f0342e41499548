package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
)

var (
	// ErrCut is the error of a connection that was cut while it was opened.
	ErrCut = errors.New("connection was cut")
	// ErrNoBrokers is the error of a metadata response without brokers.
	ErrNoBrokers = errors.New("the broker lists no brokers; it is probably still starting")
)

// Options are what all connections of one client have in common. Dialer and the validity of SASL are the caller's to
// see to.
type Options struct {
	// ClientID is the name that brokers log.
	ClientID string
	// Version is the newest protocol that is spoken, by default 3.7. Each connection goes down to what its broker knows.
	Version sarama.KafkaVersion
	// TLS returns the settings for a host at each connect, so that renewed certificates are picked up; nil, or a nil
	// result, means plain text. An empty ServerName is filled with the host.
	TLS func(host string) (*tls.Config, error)
	// SASL is off while its Mechanism is empty.
	SASL SASL
	// Dialer opens connections to brokers; nil is TCP. It must end when ctx does.
	Dialer func(ctx context.Context, network, address string) (net.Conn, error)
	// Cluster, if not nil, makes Dial refuse brokers of other clusters.
	Cluster *Identity
	// Bootstrap, if set, are the configured addresses. Errors then say that any other one was advertised by a broker.
	Bootstrap []string
	// Relay is for the commands that errors advise.
	Relay admin.Relay
}

// Link is one connection to a broker: a sarama.Broker of our own and the net.Conn below it. Closing that net.Conn ends
// every call at once, where Broker.Close can wait for timeouts and for the lock of a call.
type Link struct {
	// Broker takes the calls. It is not opened again by anybody.
	Broker *sarama.Broker

	mu   sync.Mutex
	conn net.Conn
	dead bool
	undo func() bool

	stopDialing context.CancelFunc // ends the wait for the TCP connection

	socket   *socket // nil before the connection stands
	user     string
	password string // what it logged in with
	token    *token // what gives the later ones, with oauthbearer
	answered bool   // Dial succeeded: the broker has told its versions
	session  *session
	until    time.Time // when the login has to be renewed; zero for never
}

// Dial blocks until a new link is usable. The link is closed when ctx ends. read is the timeout of one response; like
// the timeouts of Dial itself, it grows for an address that has timed out. opened, if not nil, receives the link early
// so that the caller can cut it. A broker that limits new connections is tried again. The error is an [Error].
func Dial(ctx context.Context, o *Options, addr string, read time.Duration, opened func(*Link)) (*Link, error) {
	return WhileBusy(ctx, func() (*Link, error) { return dialOnce(ctx, o, addr, read, opened) })
}

func dialOnce(ctx context.Context, o *Options, addr string, read time.Duration, opened func(*Link)) (*Link, error) {
	dialing, stopDialing := context.WithCancel(ctx)
	defer stopDialing()
	l := &Link{Broker: sarama.NewBroker(addr), stopDialing: stopDialing}
	limits, called := timeoutsFor(addr), time.Now()
	conf, err := o.Sarama(ctx, limits.scale(read))
	if err != nil {
		return nil, o.Explain(l, addr, err)
	}
	l.user, l.password = conf.Net.SASL.User, conf.Net.SASL.Password
	l.token, _ = conf.Net.SASL.TokenProvider.(*token)
	began := time.Now()
	limit := time.AfterFunc(limits.scale(stepTimeout), func() {
		limits.grow()
		l.Cut()
	})
	defer limit.Stop()
	conf.Net.Proxy.Dialer = dialer(func(network, addr string) (net.Conn, error) {
		s, err := l.open(dialing, o, network, addr)
		if err != nil {
			return nil, err
		}
		s.onWrite = func() { limit.Reset(limits.scale(stepTimeout)) }
		return s, nil
	})
	l.undo = context.AfterFunc(ctx, l.release)
	if opened != nil {
		opened(l)
	}
	if err := l.Broker.Open(conf); err != nil {
		l.Close()
		return nil, o.Explain(l, addr, err)
	}
	ok, err := l.Broker.Connected()
	if isTimeout(err) {
		limits.grow()
	}
	if l.Dead() {
		ok = false
		err = errors.Join(err, ErrCut)
	}
	if !ok {
		l.Close()
		if err == nil {
			err = sarama.ErrNotConnected
		}
		return nil, o.Explain(l, addr, err)
	}
	limit.Stop()
	l.answered, l.socket.onWrite = true, nil
	l.until = l.sessionEnd(time.Now())
	if err := l.identify(o); err != nil {
		if isTimeout(err) {
			limits.grow()
		}
		if l.Dead() {
			err = errors.Join(err, ErrCut)
		}
		l.Close()
		return nil, o.Explain(l, addr, err)
	}
	limits.connected(time.Since(began))
	lastLogin.Store(int64(time.Since(called)))
	return l, nil
}

// identify checks that the broker belongs to o.Cluster.
func (l *Link) identify(o *Options) error {
	if o.Cluster == nil {
		return nil
	}

	// Kafka 0.11 to 4.x support version 4. An empty list asks for no topics, whereas nil would ask for all of them.
	meta, err := l.Broker.GetMetadata(&sarama.MetadataRequest{Version: 4, Topics: []string{}})
	if err != nil || meta.ClusterID == nil {
		return err
	}
	return o.Cluster.admit(*meta.ClusterID)
}

// DialWithin is Dial for a link that outlives the call: ctx bounds connecting, and the link closes when life ends.
func DialWithin(ctx, life context.Context, o *Options, addr string, read time.Duration) (*Link, error) {
	return WhileBusy(ctx, func() (*Link, error) {
		stop := func() bool { return true }
		l, err := dialOnce(life, o, addr, read, func(l *Link) { stop = context.AfterFunc(ctx, l.Cut) })
		stop()
		return l, err
	})
}

func (l *Link) open(ctx context.Context, o *Options, network, addr string) (*socket, error) {
	if l.Dead() {
		return nil, ErrCut
	}
	conn, err := o.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	if l.dead {
		l.mu.Unlock()
		_ = conn.Close()
		return nil, ErrCut
	}
	l.conn = conn
	l.mu.Unlock()
	secured, err := o.secure(ctx, conn, addr)
	l.mu.Lock()
	l.socket = secured
	l.mu.Unlock()
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secured, nil
}

// Cut closes the connection at once. Every call on the broker and every callback ends with an error. It may be called
// from anywhere, also several times and from a callback.
func (l *Link) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dead = true
	l.stopDialing()
	if l.conn != nil {
		_ = l.conn.Close()
	}
}

// Dead reports whether the link was cut.
func (l *Link) Dead() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dead
}

// Close cuts the connection and frees what sarama holds. It waits for the calls in progress to fail, so it runs
// apart from senders.
func (l *Link) Close() {
	l.undo()
	l.release()
}

// release also ends sarama's goroutine for the responses, which Cut alone leaves waiting for ever.
func (l *Link) release() {
	l.Cut()
	_ = l.Broker.Close()
}

// Newest returns the newest version of a call that the broker knows, by the number of the call; -1 if it knows none.
func (l *Link) Newest(call int16) (int16, error) {
	resp, err := l.Broker.ApiVersions(&sarama.ApiVersionsRequest{})
	if err != nil {
		return 0, err
	}
	for _, k := range resp.ApiKeys {
		if k.ApiKey == call {
			return k.MaxVersion, nil
		}
	}
	return -1, nil
}

// Conn is the connection itself, for calls that sarama does not make. Nothing may be under way on Broker meanwhile.
func (l *Link) Conn() net.Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.socket
}

// LogInAt is when LogIn has to be called, since the broker ends the session for its age soon after; zero for never.
func (l *Link) LogInAt() time.Time { return l.until }

// LogIn logs in again over the connection, on which nothing else may be under way.
func (l *Link) LogIn() error {
	l.socket.session = l.session
	_, err := l.Broker.ApiVersions(&sarama.ApiVersionsRequest{}) // sarama logs in before any call when it is time
	l.until = l.sessionEnd(time.Now())
	return err
}

// sessionEnd takes what was heard of the session's lifetime, and listens no more.
func (l *Link) sessionEnd(now time.Time) time.Time {
	s := l.socket.session
	if s == nil {
		return time.Time{}
	}
	l.session, l.socket.session = s, nil
	return s.end(now)
}

// Dialer returns a dialer for sarama's Config.Net.Proxy.Dialer. Its connections use o.TLS and close when ctx ends.
func Dialer(ctx context.Context, o *Options) interface {
	Dial(network, addr string) (net.Conn, error)
} {
	return dialer(func(network, addr string) (net.Conn, error) {
		c, err := o.clientDialer(ctx)(network, addr)
		if err != nil {
			return nil, err
		}
		one := &tied{Conn: c}
		one.undo = context.AfterFunc(ctx, func() { _ = c.Close() })
		return one, nil
	})
}

// tied is a connection that ends with a context.
type tied struct {
	net.Conn
	undo func() bool
}

// Close closes the connection.
func (t *tied) Close() error {
	t.undo()
	return t.Conn.Close()
}

func (o *Options) dial(ctx context.Context, network, addr string) (*resettingConn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeoutsFor(addr).scale(DialTimeout))
	defer cancel()

	dial := o.Dialer
	if dial == nil {
		dial = (&net.Dialer{KeepAlive: 15 * time.Second}).DialContext
	}
	c, err := dial(ctx, network, addr)
	if err != nil {
		return nil, dialError{err}
	}
	return newResettingConn(c), nil
}

// dialError is a failure to open the TCP connection, so neither TLS nor the login can have caused it.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }
