package kerberos

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/jcmturner/gokrb5/v8/iana/nametype"
)

// encodeCache returns a credential cache in version 3 of
// https://web.mit.edu/kerberos/krb5-latest/doc/formats/ccache_file_format.html.
func encodeCache(a *account, tickets map[string]heldTicket) []byte {
	c := cacheWriter{5, 3}
	c.principal(a.name, a.realm)

	var last ticket
	for service, held := range tickets {
		c.credential(a, service, held.ticket)
		last = held.ticket
	}
	// gokrb5 wants an entry for the ticket-granting ticket. It never uses it, so the real one is not kept.
	c.credential(a, "krbtgt/"+a.realm, last)
	return c
}

type cacheWriter []byte

// credential writes a ticket as valid at all times. Tickets decides when it expires, whatever the KDC's clock says.
func (c *cacheWriter) credential(a *account, service string, t ticket) {
	c.principal(a.name, a.realm)
	c.principal(service, a.realm)
	for range 2 { // version 3 repeats the key's type
		*c = binary.BigEndian.AppendUint16(*c, uint16(t.key.KeyType))
	}
	c.data(t.key.KeyValue)

	c.numbers(0, 0, math.MaxInt32, 0) // the times of login, start, end and last renewal
	*c = append(*c, 0)                // not user-to-user
	c.numbers(0, 0, 0)                // no flags, addresses or authorization data
	c.data(t.encoded)
	c.data(nil) // no second ticket
}

func (c *cacheWriter) principal(name, realm string) {
	parts := strings.Split(name, "/")
	c.numbers(int(nametype.KRB_NT_PRINCIPAL), len(parts))
	c.data([]byte(realm))
	for _, part := range parts {
		c.data([]byte(part))
	}
}

func (c *cacheWriter) data(b []byte) {
	c.numbers(len(b))
	*c = append(*c, b...)
}

func (c *cacheWriter) numbers(values ...int) {
	for _, v := range values {
		*c = binary.BigEndian.AppendUint32(*c, uint32(v))
	}
}
