package kerberos

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"

	"outbox-relay/internal/testkit/sandbox"
)

// serveKDC passes each request to respond, and hangs up if that returns nil. It returns its address.
func serveKDC(t *testing.T, respond func(request []byte) []byte) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	sandbox.Require(t, err)
	t.Cleanup(func() { l.Close() })

	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			if response := respond(readMessage(c)); response != nil {
				writeMessage(c, response)
			}
			c.Close()
		}
	}()
	return l.Addr().String()
}

func readMessage(c net.Conn) []byte {
	var size uint32
	_ = binary.Read(c, binary.BigEndian, &size)
	message, _ := io.ReadAll(io.LimitReader(c, int64(size)))
	return message
}

func writeMessage(c net.Conn, message []byte) {
	_, _ = c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
}

// withKeyVersion returns the address of a KDC that names the version of the user's key, as Active Directory does.
func withKeyVersion(t *testing.T, kdc *sandbox.KDC, version int) string {
	return serveKDC(t, func(request []byte) []byte {
		c, err := net.Dial("tcp", kdc.Addr)
		if err != nil {
			return nil
		}
		defer c.Close()
		writeMessage(c, request)

		response := readMessage(c)
		if granted := new(messages.ASRep); granted.Unmarshal(response) == nil {
			granted.EncPart.KVNO = version
			response, _ = granted.Marshal()
		}
		return response
	})
}

func realmWith(realm string, kdcs ...string) string {
	return fmt.Sprintf("[realms]\n%s = {\nkdc = %s\n}\n", realm, strings.Join(kdcs, "\nkdc = "))
}

// askFor returns the cause of the first failure to get tickets for some hosts, or "". The keytab has version 1.
func askFor(t *testing.T, password, conf string, hosts ...string) string {
	keys := keytab.New()
	sandbox.Require(t, keys.AddEntry("relay", sandbox.Realm, password, time.Now(), 1, aes256))
	raw, err := keys.Marshal()
	sandbox.Require(t, err)
	tickets, err := For(Settings{
		Principal: "relay@" + sandbox.Realm, Keytab: write(t, t.TempDir()+"/keytab", string(raw)),
		Config: write(t, t.TempDir()+"/krb5.conf", "[libdefaults]\ndns_lookup_kdc = no\n"+conf),
	})
	sandbox.Require(t, err)

	for len(hosts) > 0 {
		switch e, failed := errors.AsType[*Error](tickets.Ensure(hosts[0])); {
		case !failed:
			hosts = hosts[1:]
		case !e.Pending:
			t.Log(e)
			return e.Cause
		}
	}
	return ""
}

//tier:long
func TestTheFilesThatJavaAcceptsWork(t *testing.T) {
	t.Parallel()
	const brokers, local, remote = "BROKERS.TEST", "127.0.0.1", "k.dc.example.test"
	kdc, other := sandbox.RunKDC(t), sandbox.RunKDCOf(t, brokers)
	kdc.Admin(t, "addprinc", "-pw", "right", "relay")
	kdc.Admin(t, "addprinc", "-randkey", "kafka/second")
	other.Admin(t, "addprinc", "-randkey", "kafka/"+remote)
	other.Admin(t, "addprinc", "-randkey", "kafka/k.brokers.test")
	for _, k := range []*sandbox.KDC{kdc, other} {
		k.Admin(t, "addprinc", "-pw", "trust", "krbtgt/"+brokers+"@"+sandbox.Realm)
	}

	both := realmWith(sandbox.Realm, kdc.Addr) + realmWith(brokers, other.Addr)
	for name, c := range map[string]struct{ conf, host, cause string }{
		"another key version":      {realmWith(sandbox.Realm, withKeyVersion(t, kdc, 2)), local, ""},
		"a negative one":           {realmWith(sandbox.Realm, withKeyVersion(t, kdc, -65535)), local, ""},
		"a domain with its dot":    {both + "[domain_realm]\n.example.test = " + brokers, remote, ""},
		"a domain without it":      {both + "[domain_realm]\nexample.test = " + brokers, remote, ""},
		"the default realm":        {"default_realm = " + brokers + "\n" + both, remote, ""},
		"the domain in upper case": {both, "k.brokers.test", ""},
		"nothing names the realm":  {both, remote, CauseService},
		"no KDC":                   {"", local, CauseKDC},
	} {
		if got := askFor(t, "right", c.conf, c.host); got != c.cause {
			t.Errorf("%s: the cause is %q, want %q", name, got, c.cause)
		}
	}

	var before, after atomic.Int32
	broken := func(asked *atomic.Int32) string {
		return serveKDC(t, func([]byte) []byte {
			asked.Add(1)
			return nil
		})
	}
	conf := realmWith(sandbox.Realm, broken(&before), kdc.Addr, broken(&after), broken(&after))
	if cause := askFor(t, "right", conf, local, "second"); cause != "" || before.Load() != 1 || after.Load() != 0 {
		t.Errorf("the first KDC was asked %d times, and the spare ones %d: %q", before.Load(), after.Load(), cause)
	}

	conf = realmWith(sandbox.Realm, withKeyVersion(t, kdc, 2), kdc.Addr)
	cause := askFor(t, "wrong", conf, local)
	if tries := strings.Count(kdc.Log(), "PREAUTH_FAILED"); cause != CauseKey || tries != 1 {
		t.Errorf("a wrong key was tried %d times: %q", tries, cause)
	}
}
