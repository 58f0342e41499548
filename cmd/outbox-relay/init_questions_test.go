package main

import (
	"strings"
	"testing"
)

func TestARepeatedCommandShowsNoSecret(t *testing.T) {
	for _, c := range []struct{ flag, value, word, variable string }{
		{"mysql", "mysql://relay@db:3306", "mysql://relay@db:3306", ""},
		{"mysql", "mysql://relay:p@s:s@db:3306", "mysql://relay@db:3306", "MYSQL_PASSWORD"},
		{"mysql", "relay:p://w@tcp(db:3306)/", "'relay@tcp(db:3306)/'", "MYSQL_PASSWORD"},
		{"set", "kafka.sasl.token_url=https://login/token", "kafka.sasl.token_url=https://login/token", ""},
		{"set", "kafka.sasl.token_url=https://u:x@login", `kafka.sasl.token_url="$KAFKA_SASL_TOKEN_URL"`,
			"KAFKA_SASL_TOKEN_URL"},
		{"set", "source.password=x", `source.password="$MYSQL_PASSWORD"`, "MYSQL_PASSWORD"},
		{"set", "source.address=mysql://u:x@db", `source.address="$MYSQL_ADDRESS"`, "MYSQL_ADDRESS"},
		{"set", "kafka.sasl={password: x}", `kafka.sasl="$KAFKA_SASL"`, "KAFKA_SASL"},
		{"set", "source.password_file=/run/secret", "source.password_file=/run/secret", ""},
		{"topics", "orders.*", "'orders.*'", ""},
	} {
		if word, variable := withoutSecret(c.flag, c.value); word != c.word || variable != c.variable {
			t.Errorf("--%s %s: got %s and %q", c.flag, c.value, word, variable)
		}
	}
}

func TestInitRepeatsOnlyTheFlagsThatWereTyped(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{
		"--mysql=mysql://u@db",
		"--brokers=k:9092 --mysql=mysql://u@db --set=source.mode=poll",
		"--mysql=mysql://u@db --set=kafka.brokers=k:9092",
	} {
		a := &cli{}
		root := a.rootCommand()
		command, args, err := root.Find(strings.Fields("init a.b " + flags))
		if err != nil {
			t.Fatal(err)
		}
		if err := command.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		root.PersistentPreRun(command, nil)

		if got, variables := a.repeatedInit(); got != "outbox-relay init a.b "+flags || len(variables) > 0 {
			t.Errorf("%s is repeated as %s, with the variables %v", flags, got, variables)
		}
	}
}
