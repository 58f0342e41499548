package config

import (
	"os"
	"regexp"
	"strings"
)

const mechanismGSSAPI = "gssapi"

// Kerberos holds the settings of the gssapi mechanism. SASL.User is the principal.
type Kerberos struct {
	// Keytab is the file with the principal's keys. It is read again for each new ticket.
	Keytab string `yaml:"keytab"`
	// ServiceName is the brokers' sasl.kerberos.service.name; empty means kafka.
	ServiceName string `yaml:"service_name,omitempty"`
	// Config is the path of krb5.conf; empty means $KRB5_CONFIG, or else /etc/krb5.conf.
	Config string `yaml:"config,omitempty"`
}

var kerberosPrincipal = regexp.MustCompile(`^[^@]+(@[^@\s]+)?$`)

func (c *collector) kerberos(s *SASL) {
	if s.Mechanism != mechanismGSSAPI {
		c.check(s.Kerberos == Kerberos{}, "kafka.sasl.kerberos", "set mechanism: gssapi, or drop it", "has no effect")
		return
	}

	if s.Kerberos.Keytab == "" {
		c.missing("kafka.sasl.kerberos.keytab", "the mechanism gssapi needs a keytab file")
	}
	c.check(kerberosPrincipal.MatchString(s.User), "kafka.sasl.user", "write one such as relay@EXAMPLE.COM",
		"must be a Kerberos principal")
	c.check(s.Password.Empty(), "kafka.sasl.password", "drop it", "has no effect with a keytab")
	c.check(!strings.ContainsAny(s.Kerberos.ServiceName, "/@"), "kafka.sasl.kerberos.service_name",
		"write only the first part of the brokers' principal, such as kafka", "has a host or a realm")
}

func (c *Config) kerberosFileFaults() (faults []Fault) {
	check := func(key, path string) {
		if path == "" {
			return
		}
		file, err := os.Open(path)
		if err != nil {
			faults = append(faults, c.Fault(key, err.Error(), "make the file readable by the relay's user"))
			return
		}
		file.Close()
	}

	check("kafka.sasl.kerberos.keytab", c.Kafka.SASL.Kerberos.Keytab)
	check("kafka.sasl.kerberos.config", c.Kafka.SASL.Kerberos.Config)
	return faults
}
