package fromdebezium_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestKerberosIsTranslated(t *testing.T) {
	t.Parallel()
	const worker = `bootstrap.servers=w:1
producer.security.protocol=SASL_PLAINTEXT
producer.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true principal="c/h@A" `
	for rest, service := range map[string]string{
		`keyTab="/c.keytab";`:                        "kafka",
		`keyTab="file:///c.keytab" serviceName=bus;`: "bus",
		"keyTab='/c.keytab';\nproducer.sasl.mechanism=GSSAPI\nproducer.sasl.kerberos.service.name=Bus": "Bus",
	} {
		in := with()
		in.Worker = []byte(worker + rest)
		s := translated(t, in).Kafka.SASL
		expect(t, "gssapi c/h@A /c.keytab "+service, s.Mechanism, s.User, s.Kerberos.Keytab, s.Kerberos.ServiceName)
	}
}

func TestKerberosWithoutAKeytabIsALoss(t *testing.T) {
	t.Parallel()
	_, losses, err := translate(t, least(`producer.override.bootstrap.servers=w:1
producer.override.security.protocol=SASL_PLAINTEXT
producer.override.sasl.jaas.config=Krb5LoginModule required useTicketCache=true;`), "")
	if !strings.Contains(fmt.Sprint(losses), "kafka.sasl.kerberos.keytab") {
		t.Errorf("got %v, %v", losses, err)
	}
}
