package kerberos

import (
	"errors"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
)

// fakeKDC issues tickets that last an hour, on the clock of synctest.
type fakeKDC struct {
	*Tickets
	refusal  string // a cause
	delay    time.Duration
	requests []int // in seconds since the start
}

func withKDC(t *testing.T, test func(*testing.T, *fakeKDC)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tickets, err := For(testSettings(t))
		if err != nil {
			t.Fatal(err)
		}

		k, began := &fakeKDC{Tickets: tickets}, time.Now()
		tickets.request = func(a *account, service string) (ticket, *Error) {
			k.requests = append(k.requests, int(time.Since(began).Seconds()))
			time.Sleep(k.delay)
			if k.refusal != "" {
				return ticket{}, &Error{Cause: k.refusal}
			}
			issued := messages.Ticket{Realm: a.realm, SName: types.NewPrincipalName(1, service)}
			encoded, _ := issued.Marshal()
			return ticket{encoded, types.EncryptionKey{KeyType: aes256, KeyValue: []byte(service)}, time.Hour}, nil
		}
		test(t, k)
	})
}

// expect connects to the hosts at once. An empty cause means success.
func (k *fakeKDC) expect(t *testing.T, cause string, hosts ...string) {
	t.Helper()
	var connections sync.WaitGroup
	for _, host := range hosts {
		connections.Go(func() {
			var got string
			if e, ok := errors.AsType[*Error](k.Ensure(host)); ok {
				got = e.Cause
			}
			if got != cause {
				t.Errorf("%s: the cause is %q, want %q", host, got, cause)
			}
		})
	}
	connections.Wait()
	synctest.Wait()
}

func (k *fakeKDC) expectRequests(t *testing.T, seconds ...int) {
	t.Helper()
	if !slices.Equal(k.requests, seconds) {
		t.Errorf("requests at %v, want %v", k.requests, seconds)
	}
}

func TestAWrongKeyIsRarelyTriedAndANewOneAtOnce(t *testing.T) {
	withKDC(t, func(t *testing.T, k *fakeKDC) {
		k.refusal = CauseKey
		for range 110 {
			k.expect(t, CauseKey, "a", "a", "b", "c")
			time.Sleep(10 * time.Second)
		}

		k.refusal = ""
		write(t, k.settings.Keytab, keytabOf(t, key{"relay", 2, aes256}))
		k.expect(t, "", "a")
		k.expectRequests(t, 0, 30, 90, 210, 450, 750, 1050, 1100)
	})
}

func TestATicketOutlastsTheKDCUntilItExpires(t *testing.T) {
	withKDC(t, func(t *testing.T, k *fakeKDC) {
		k.expect(t, "", "a", "A.", "a")
		k.refusal = CauseKDC
		for _, cause := range []string{"", "", CauseKDC} {
			time.Sleep(20 * time.Minute)
			k.expect(t, cause, "a")
		}

		k.refusal = ""
		time.Sleep(retryPause)
		k.expect(t, "", "a")
		k.expectRequests(t, 0, 2400, 3600, 3603)
	})
}

func TestASlowRequestGoesOn(t *testing.T) {
	withKDC(t, func(t *testing.T, k *fakeKDC) {
		k.delay = 2 * time.Second
		k.expect(t, CauseKDC, "a")
		k.expect(t, "", "a")
		k.expectRequests(t, 0)
	})
}

func TestAnUnknownBrokerDoesNotDelayOthers(t *testing.T) {
	withKDC(t, func(t *testing.T, k *fakeKDC) {
		k.refusal = CauseService
		k.expect(t, CauseService, "alias")
		k.refusal = ""
		k.expect(t, "", "a")
	})
}

func TestARefusedTicketIsReplacedButNotAtEachRetry(t *testing.T) {
	withKDC(t, func(t *testing.T, k *fakeKDC) {
		for range 7 {
			k.expect(t, "", "a")
			k.Refused()
			time.Sleep(time.Second)
		}
		k.expectRequests(t, 0, 3, 6)
	})
}

func TestSaramaFindsEachBrokersTicket(t *testing.T) {
	withKDC(t, func(t *testing.T, k *fakeKDC) {
		k.expect(t, "", "a", "b")
		client, err := sarama.NewKerberosClient(&sarama.GSSAPIConfig{
			AuthType: sarama.KRB5_CCACHE_AUTH, CCachePath: k.CachePath(), KerberosConfigPath: os.DevNull,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Destroy()

		for _, service := range []string{"kafka/a", "kafka/b"} {
			_, key, err := client.GetServiceTicket(service)
			if err != nil || string(key.KeyValue) != service {
				t.Errorf("%s has the key %q: %v", service, key.KeyValue, err)
			}
		}
	})
}
