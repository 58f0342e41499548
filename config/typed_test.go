package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/config"
)

func withSource(keys string) string {
	return "source: {address: 'db1:3306', user: relay, " + keys + "}"
}
func withKafka(keys string) string { return "kafka: {brokers: ['k1:9092'], " + keys + "}" }
func withAddress(a string) string  { return "source: {address: '" + a + "'}" }

func withPassword(text string) string {
	return "source:\n  address: db1:3306\n  user: relay\n  password: " + text
}

var typedEnv = []string{"PW=a: #b", "NESTED=${env:PW}", "EMPTY=", "BROKERS=k1,k2:1", "PRESET=Debezium"}

// sameMeaning maps what people type to its canonical spelling.
var sameMeaning = map[string]string{
	"poison: {policy: dead-letter, park_keys: True}": "poison: {policy: dead_letter, park_keys: true}",
	"poison: {policy: DeadLetter, park_keys: yes}":   "poison: {policy: dead_letter, park_keys: true}",
	"poison: {park_keys: OFF}":                       "",
	"log: {level: WARNING}":                          "log: {level: warn}",

	withKafka("sasl: {mechanism: SCRAM-SHA-512, user: U, password: Yes}"): withKafka(
		"sasl: {mechanism: scram-sha-512, user: U, password: 'Yes'}"),
	withSource("tls: {mode: VERIFY_IDENTITY}"): withSource("tls: {mode: verify-identity}"),
	withSource("start: Latest"):                withSource("start: latest"),

	"limits: {buffer: 16Mi, row: 16MB, spool: 10g}": "",
	"limits: {row: 1.5 MiB, parked_keys: 10_000}":   "limits: {row: 1536KiB}",
	"checkpoint: {interval: 0.025d}":                "checkpoint: {interval: 36m}",
	"checkpoint: {interval: 1 min 30 Seconds}":      "checkpoint: {interval: 90s}",

	"kafka: {brokers: 'PLAINTEXT://k1:9092'}":             "",
	"kafka:\n  brokers: k1:9092, k2:9092,":                "kafka: {brokers: ['k1:9092', 'k2:9092']}",
	"kafka: {brokers: [10.0.0.1, '::1']}":                 "kafka: {brokers: ['10.0.0.1:9092', '[::1]:9092']}",
	"kafka: {brokers: 'ssl://k1', tls: {mode: required}}": withKafka("tls: {mode: required}"),
	"source: {address: db1, user: relay}":                 "",
	"http: {address: 9733}":                               "",

	withAddress("mysql://relay:p%40+@db1/app?charset=utf8"):     withPassword("p@+"),
	withAddress("relay:a,%@/?@tcp(db1:3306)/app?loc=UTC"):       withPassword("a,%@/?"),
	withAddress("jdbc:mysql://db1/a?user=relay&password=a@b"):   withPassword("a@b"),
	withAddress("mysql+pymysql://relay@db1?ssl-mode=VERIFY_CA"): withSource("tls: {mode: verify-ca}"),
	withAddress("relay@tcp(db1)/?tls=true"):                     withSource("tls: {mode: verify-identity}"),
	withAddress("jdbc:mysql://relay@db1?useSSL=false"):          withSource("tls: {mode: disabled}"),
	withAddress("mariadb://u@a,b:1/app"):                        "source: {address: [a, 'b:1'], user: u}",
	withAddress("u@unix(/run/a,b)/app"):                         "source: {address: '/run/a,b', user: u}",

	withAddress("mysql://relay@db1?sslaccept=strict&sslcert=a"):      withSource("tls: {mode: verify-identity, ca: a}"),
	withAddress("mysql://relay@db1?ssl_verify_identity=true"):        withSource("tls: {mode: verify-identity}"),
	withAddress(`mysql://relay@db1?ssl={"rejectUnauthorized":true}`): withSource("tls: {mode: verify-identity}"),

	withPassword("${env:PW}"):                  withPassword("'a: #b'"),
	withPassword("${env:NESTED}"):              withPassword("$${env:PW}"),
	withPassword("${env:EMPTY:-a}${env:X:-b}"): withPassword("ab"),
	withPassword("&pw secret"):                 withPassword("secret"),
	"kafka:\n  brokers: ${env:BROKERS}":        "kafka: {brokers: ['k1:9092', 'k2:1']}",

	"tables: [{table: a.b, preset: '${env:PRESET}'}]":  "tables: [{table: a.b, preset: debezium}]",
	"x-log: &log {level: debug}\nlog: {<<: *log}\n---": "log: {level: debug}",
}

func TestSpellingsMeanTheSame(t *testing.T) {
	t.Parallel()
	for typed, canonical := range sameMeaning {
		o := config.Options{Env: typedEnv, Warn: func(w config.Fault) { t.Errorf("%s: %s", typed, w) }}
		want, got := load(t, replaceSections(least, canonical), o), load(t, replaceSections(least, typed), o)
		if diff := cmp.Diff(want, got, withoutOrigins); diff != "" {
			t.Errorf("%s: -want +got\n%s", typed, diff)
		}
	}
}

func TestMistakesAreExplained(t *testing.T) {
	t.Parallel()
	const oauth = "sasl: {mechanism: oauthbearer, password: hunter2, "
	for _, c := range [][2]string{
		{withSource("heartbeat: 30"), "such as 30s"},
		{withSource("heartbeat: 1d"), "24h0m0s is not between"},
		{withSource("heartbeat: 1M"), "is not a duration"},
		{withSource("heartbeat: 999999d"), "is too long"},
		{"kafka: {brokers: 'SSL://k1:9093'}", "SSL:// contradicts kafka.tls.mode disabled"},
		{"kafka: {brokers: 'PLAINTEXT://k1', tls: {mode: required}}", "contradicts kafka.tls.mode required"},
		{"kafka: {brokers: 'SASL_PLAINTEXT://k1'}", "needs a login"},
		{"source: {address: 'mysql://u:hunter2@db?tls=false', tls: {mode: required}}", "contradicts source.tls.mode"},
		{"source: {address: ['mysql://u:hunter2@a', 'mysql://u:other@b']}", "contradicts source.password"},
		{withAddress("mysql://u:hunter2@db?sslidentity=a"), "a TLS option that the relay does not know"},
		{withPassword("${env:UNSET}"), "UNSET is not set (line 4)"},
		{withPassword("${env:hunter2"), "malformed reference"},
		{withPassword("!hunter2"), "quote the value"},
		{withPassword("!!hunter2"), "quote the value"},
		{withPassword("&hunter2"), "quote the value"},
		{withPassword("*hunter2"), "quote values"},
		{withPassword("@hunter2"), "quote values"},
		{withPassword("a: hunter2"), "quote values"},
		{withSource("password: ${env:PW}"), "quote values"},
		{"tables:\n  - table: a.b\n    key: {aggregate_id}", "(line 4) - quote the value"},
		{"tables:\n  - table: a.b\n    topic: {kind}.events", "quote values"},
		{withPassword("*hunter2"), "check line 4"},
		{withPassword("[hunter2"), "expected ',' or ']'"},
		{"tables:\n  - table: &t a.b\n    topic: *t\n    key: {a}-{b}", "check line 5"},
		{"log.level: debug", "indent level under log"},
		{withKafka("bootstrap.servers: k"), `did you mean "brokers"`},
		{withKafka("tls: true"), "write {mode: verify-identity}"},
		{"http: {address: off}", "is not host:port"},
		{withAddress("mysql.sock"), "is not host:port"},
		{"log: {x-level: info}", "unknown key"},
		{withSource("auth: AWS_IAM"), "source.tls.mode: is preferred, but IAM tokens are sent only over TLS"},
		{withSource("auth: aws-iam, password: hunter2"), "source.password: has no effect"},
		{withSource("aws: {region: eu-west-1}"), "set auth: aws-iam"},
		{"checkpoint: {store: mysql, address: db, user: u, auth: aws-iam}", "checkpoint.tls.mode: is preferred"},
		{withKafka("sasl: {mechanism: AWS_MSK_IAM}"), "kafka.tls.mode: is disabled"},
		{withKafka(oauth + "token_url: 'https://a:hunter2@b'}"), "is not a valid URL"},
		{withKafka(oauth + "scopes: a}"), "token_url: missing"},
		{withKafka(oauth + "extensions: {auth: a}}"), "not a valid SASL extension"},
		{"schema_registry: {url: 'https://r', extensions: {logicalCluster: a}}", "set auth: bearer"},
		{"schema_registry: {url: 'https://r', auth: bearer, password: x, extensions: {pool: a}}", "use logicalCluster or"},
		{`schema_registry: {url: 'https://r', auth: bearer, password: x, extensions: {logicalCluster: "a\nb"}}`,
			"printable ASCII"},
		{withKafka("tls: {keystore: a.p12, keystore_password: hunter2}"), "is disabled but certificates are given"},
		{withSource("tls: {cert: a.p12}"), "name a key store as keystore"},
	} {
		_, err := config.Load(config.Options{File: write(t, replaceSections(least, c[0]))})
		if err == nil || !strings.Contains(err.Error(), c[1]) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %s", c[0], err, c[1])
		}
	}
}

func TestDoubtfulValuesKeepTheirMeaningAndWarn(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, variable, password, warning string }{
		{withPassword("${DB_PASSWORD}"), "DB_PASSWORD=x", "${DB_PASSWORD}", "write ${env:DB_PASSWORD}"},
		{withPassword("a${secret}"), "", "a${secret}", "write ${env:NAME}"},
		{withPassword("#abc"), "", "", "start of a comment"},
		{withPassword("!a b"), "", "b", "quote the value"},
		{withPassword("pa$$word"), "", "pa$$word", ""},
		{withPassword("${env:UNSET}"), "OUTBOX_RELAY__SOURCE__PASSWORD=${env:X}", "${env:X}", ""},
		{withSource("password_command: [sh, -c, 'echo ${A} ${env:UNSET}']"), "", "", ""},
		{"tables: [{table: a.b, preset: debezium, debezium: {topic_replacement: '${routedByValue}'}}]", "", "", ""},
		{"tables: [{table: a.b, when: {x: null}}]", "", "", "write [null]"},
		{"tables:\n  - table: a.b\n    when:\n      status: !done", "", "", "begins with !"},
		{"", "OUTBOX_RELAY_LOG_LEVEL=debug", "", "write OUTBOX_RELAY__LOG__LEVEL"},
		{"", "OUTBOX_RELAY_SOURCE__PASSWORD=x", "", "write OUTBOX_RELAY__SOURCE__PASSWORD"},
		{"", "OUTBOX_RELAY_SERVICE_HOST=10.0.0.1", "", ""},
	} {
		var warned strings.Builder
		got := load(t, replaceSections(least, c.text), config.Options{
			Env: []string{c.variable}, Warn: func(w config.Fault) { warned.WriteString(w.String()) },
		}).Source.Password.Value
		if got != c.password || !strings.Contains(warned.String(), c.warning) || c.warning == "" && warned.Len() > 0 {
			t.Errorf("%+v: password %q, warning %q", c, got, &warned)
		}
	}
}

func TestConditionsKeepCommasAndNullWhenPrinted(t *testing.T) {
	t.Parallel()
	const rule = "tables: [{table: a.b, when: {x: [null, 'null', '$${env:A}'], 'y->>$.a': 'A,b'}}]"
	printed := config.Print(load(t, replaceSections(least, rule), config.Options{}))
	want := map[string][]string{"x": {config.Null, "null", "${env:A}"}, "y->>$.a": {"A,b"}}
	if diff := cmp.Diff(want, load(t, string(printed), config.Options{}).Tables[0].When); diff != "" {
		t.Errorf("-want +got\n%s", diff)
	}
}

func TestUnknownVariableGetsItsRightName(t *testing.T) {
	t.Parallel()
	_, err := config.Load(config.Options{File: write(t, least), Env: []string{"OUTBOX_RELAY__LOG_LEVEL=debug"}})
	if err == nil || !strings.Contains(err.Error(), "write OUTBOX_RELAY__LOG__LEVEL") {
		t.Errorf("got %v", err)
	}
}

func TestEnvironmentAloneConfiguresATable(t *testing.T) {
	t.Parallel()
	want := load(t, replaceSections(least, withPassword("a,b")+"\ntables: [{table: a.b, preset: debezium, from: latest}]"),
		config.Options{})
	for _, table := range []string{"TABLES", "TABLES__TABLE", "TABLES__0__TABLE"} {
		got, err := config.Load(config.Options{Search: []string{}, Sets: []string{"tables[0].from=latest"}, Env: []string{
			"OUTBOX_RELAY__SOURCE__ADDRESS=mysql://relay:a,b@db1", "OUTBOX_RELAY__KAFKA__BROKERS=k1",
			"OUTBOX_RELAY__TABLES__0__PRESET=debezium", "OUTBOX_RELAY__" + table + "=a.b",
		}})
		if diff := cmp.Diff(want, got, withoutOrigins); err != nil || diff != "" {
			t.Errorf("%s: %v, -want +got\n%s", table, err, diff)
		}
	}
}

func TestHugeFilesGetShortErrors(t *testing.T) {
	t.Parallel()
	var keys strings.Builder
	for i := range 50_000 {
		fmt.Fprintf(&keys, "key%d: 1\n", i)
	}
	for want, text := range map[string]string{
		"larger than the limit of 4 MiB": strings.Repeat("#", 50<<20),
		"more than 50 errors":            keys.String(),
		"is not a valid relay name":      "name: " + strings.Repeat("a", 1<<20),
	} {
		_, err := config.Load(config.Options{File: write(t, least+text)})
		if err == nil || !strings.Contains(err.Error(), want) || len(err.Error()) > 5000 {
			t.Errorf("got %.6000v, want %s", err, want)
		}
	}
}
