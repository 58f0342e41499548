package main

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/support/quote"
)

// text returns the script of config grants. A client stops at the first statement that fails, so the optional ones come
// after those of all accounts.
func (r *rights) text(cfg *config.Config) string {
	var b strings.Builder
	for _, a := range r.MySQL {
		fmt.Fprintf(&b, "-- MySQL at %s: the account of the relay %s.\n", a.servers(), a.Relay)
		a.writeCreation(&b)
		a.writeGrants(&b, false)
	}
	for _, a := range r.MySQL {
		if slices.ContainsFunc(slices.Concat(a.Grants, a.MariaDB), setup.OptionalGrant) {
			fmt.Fprintf(&b, "-- MySQL at %s: optional, or only for the setting that is named.\n", a.servers())
			a.writeGrants(&b, true)
		}
	}
	if len(r.KafkaCommands) == 0 {
		return b.String()
	}
	if len(r.MySQL) > 0 {
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "# Kafka at %s: the user of the relay %s.\n",
		quote.Terminal(strings.Join(cfg.Kafka.Brokers, ", ")), cfg.Name)
	for _, note := range kafkaNotes(cfg) {
		fmt.Fprintf(&b, "# %s\n", note)
	}
	b.WriteString(r.lockoutWarning(cfg))
	for _, optional := range []bool{false, true} {
		for _, g := range r.KafkaCommands {
			if g.Optional == optional {
				b.WriteString(g.text())
			}
		}
	}
	return b.String()
}

func (g kafkaGrant) text() string {
	if g.allGroups {
		return fmt.Sprintf("# %s. Under %s, it locks out other consumers:\n# %s\n",
			g.Why, admin.OpenSetting, quote.Terminal(g.Command))
	}
	return fmt.Sprintf("# %s\n%s\n", quote.Terminal(g.Why), g.Command)
}

// lockoutWarning returns shell comments, or "" if the commands cannot take access from another user.
func (r *rights) lockoutWarning(cfg *config.Config) string {
	if c := setup.KafkaCommands(cfg); len(r.KafkaCommands) == 0 || c.IAM || c.ConfluentCloud() {
		return ""
	}
	return "# warning: if the brokers have " + admin.OpenSetting + "=true, as on MSK, a topic's first ACL locks all\n" +
		"# other users out of it. One on a prefix or on * does that to every topic that it covers.\n" +
		"# For only the missing ACLs, which lock nobody out, run: outbox-relay check --acls\n"
}

// kafkaNotes returns what an administrator must know to run the commands.
func kafkaNotes(cfg *config.Config) []string {
	c := setup.KafkaCommands(cfg)
	switch {
	case c.IAM:
		return []string{"Kafka ACLs have no effect with IAM. Fill in the relay's role, the account and the cluster's name."}
	case c.ConfluentCloud():
		return []string{"The ACLs belong to the service account that owns the API key, or to the identity pool."}
	}
	notes := []string{"Brokers without an authorizer need no ACLs."}
	if c.Secured {
		notes = append(notes, "Put an administrator's TLS and SASL settings in "+admin.ClientSettings+".")
	}
	switch tls := cfg.Kafka.TLS; {
	case cfg.Kafka.SASL.Kerberos.Keytab != "":
		notes = append(notes,
			"The user is the principal's first part, unless sasl.kerberos.principal.to.local.rules changes it.")
	case cfg.Kafka.SASL.Mechanism != "" && c.User == "":
		notes = append(notes, "The user is the subject of the relay's token.")
	case cfg.Kafka.SASL.Mechanism == "" && (tls.Cert != "" || tls.Keystore != ""):
		notes = append(notes, "The user is the certificate's subject, unless ssl.principal.mapping.rules changes it.")
	}
	return notes
}

func (a *account) servers() string { return quote.Terminal(strings.Join(a.Server, ", ")) }

func (a *account) name() string { return quote.SQL(a.User) + "@'%'" }

// writeCreation writes the statements that create the account. CREATE USER leaves an existing one as it is.
func (a *account) writeCreation(b *strings.Builder) {
	login, change := " IDENTIFIED /*!80000 WITH caching_sha2_password */ BY '<password>'", ""
	if a.Policy != "" {
		login = " IDENTIFIED WITH AWSAuthenticationPlugin AS 'RDS'"
		change = login
		fmt.Fprintf(b, "-- Also let the relay's IAM role log in, with the resource id of the instance or cluster:\n-- %s\n",
			a.Policy)
	}
	if a.Require != "" {
		login += " REQUIRE " + a.Require
		change += " REQUIRE " + a.Require
	}
	fmt.Fprintf(b, "CREATE USER IF NOT EXISTS %s%s;\n", a.name(), login)
	if change != "" {
		fmt.Fprintf(b, "-- for an account that exists; leave it out if that has a stricter REQUIRE\nALTER USER %s%s;\n",
			a.name(), change)
	}
}

func (a *account) writeGrants(b *strings.Builder, optional bool) {
	why := ""
	for _, g := range slices.Concat(a.Grants, a.MariaDB) {
		if setup.OptionalGrant(g) != optional {
			continue
		}
		if g.Why != why {
			why = g.Why
			fmt.Fprintf(b, "-- %s\n", why)
		}
		if onDatabasePattern(g) {
			b.WriteString("-- with partial_revokes=ON a pattern grants nothing; check prints what works there\n")
		}
		b.WriteString(g.SQL(a.name()) + "\n")
	}
}

func onDatabasePattern(g preflight.Grant) bool { return strings.Contains(g.On, "%") }
