package fromdebezium_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"outbox-relay/config"
	"outbox-relay/config/fromdebezium"
)

const (
	eventRouter = "io.debezium.transforms.outbox.EventRouter"
	jsonClass   = "org.apache.kafka.connect.json.JsonConverter"
)

// translated loads a translation that must have no losses.
func translated(t *testing.T, in fromdebezium.Input, env ...string) *config.Config {
	t.Helper()
	r, err := in.Translate()
	if err != nil || len(r.Losses) > 0 || strings.Contains(fmt.Sprintf("%s", r), "hunter2") {
		t.Fatalf("%v\n%s\nfrom\n%s", err, r, in.Connector)
	}
	c, err := load(t, string(r.YAML), env...)
	if err != nil {
		t.Fatalf("%v\n%s", err, r.YAML)
	}
	return c
}

func with(lines ...string) fromdebezium.Input {
	return fromdebezium.Input{Connector: []byte(least(lines...))}
}

func expect(t *testing.T, want string, got ...any) {
	t.Helper()
	if text := strings.TrimSpace(fmt.Sprintln(got...)); text != want {
		t.Errorf("got %s, want %s", text, want)
	}
}

func TestEveryFormatAndEncodingTranslatesAlike(t *testing.T) {
	t.Parallel()
	settings := map[string]string{
		"name": "n", "connector.class": "MySqlConnector", "database.hostname": "db", "database.user": "zoë",
		"topic.prefix": "007", "table.include.list": "a.b", "transforms": "o", "transforms.o.type": eventRouter,
		"key.converter": jsonClass, "value.converter": jsonClass, "producer.override.bootstrap.servers": "k:9092",
	}
	lines := func(format string) (text string) {
		for key, value := range settings {
			text += fmt.Sprintf(format, key, value)
		}
		return text
	}
	plain, _ := json.Marshal(settings)
	want, _, _ := translate(t, string(plain), "")
	expect(t, "zoë", translated(t, fromdebezium.Input{Connector: plain}).Source.User)
	for _, text := range []string{
		"// saved\n{ /* by hand */\n" + lines("%q: %q,\n") + "} // end",
		`{"n": {"info": {"config": ` + string(plain) + `}}, "other": {"info": {"config": {"connector.class": "x"}}}}`,
		"#!/bin/sh\ncurl -X PUT ${URL} -d '" + string(plain) + "'\n",
		"kind: Secret\n---\nkind: KafkaConnector\nspec:\n  config:\n" + lines("    %s: %s\n"),
		lines("%s: %q\n"),
		"```json\n" + string(plain) + "\n```\n",
		strings.ReplaceAll(lines("%s = %s \n"), "ë", `\u00eb`),
	} {
		little, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		big, _ := unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().String(text)
		for _, saved := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), little, big} {
			if got, _, err := translate(t, saved, ""); err != nil || got != want {
				t.Errorf("%q: %v\n%s", saved, err, got)
			}
		}
	}
}

func TestUTF16WithoutAByteOrderMarkIsNamed(t *testing.T) {
	t.Parallel()
	for _, unmarked := range [][]byte{[]byte("{\x00}\x00"), []byte("\x00{\x00}")} {
		connector, worker, offset := with(), with(), with()
		connector.Connector, worker.Worker, offset.Offset = unmarked, unmarked, unmarked
		for i, in := range []fromdebezium.Input{connector, worker, offset} {
			if _, err := in.Translate(); err == nil || !strings.Contains(err.Error(), "UTF-16 without a byte order mark") {
				t.Errorf("%q as file %d: %v", unmarked, i, err)
			}
		}
	}
}

func TestWorkerSuppliesWhatTheConnectorOmits(t *testing.T) {
	t.Parallel()
	in := with("key.converter=", "value.converter=", "key.converter.schemas.enable=false")
	r, _ := in.Translate()
	expect(t, "2 key.converter value.converter", len(r.Losses), r.Losses[0].Key, r.Losses[1].Key)
	if _, err := load(t, string(r.YAML)); err == nil {
		t.Error("the relay accepts guessed converters")
	}
	for _, worker := range []string{
		"key.converter=" + jsonClass + "\nvalue.converter=" + jsonClass + "\nvalue.converter.schemas.enable=False",
		"KEY_CONVERTER=" + jsonClass + "\nexport VALUE_CONVERTER='Json'\nCONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE=false",
		"kind: KafkaConnect\nspec: {config: {value.converter.schemas.enable: false}}",
	} {
		in.Worker = []byte(worker)
		d := translated(t, in).Tables[0].Debezium
		expect(t, "json-with-schema json", d.KeyConverter, d.ValueConverter)
	}
	in.Connector, in.KeyConverter = with("key.converter=", "value.converter="+jsonClass).Connector, "json"
	d := translated(t, in).Tables[0].Debezium
	expect(t, "json json-with-schema", d.KeyConverter, d.ValueConverter)
}

func TestOnlyVariablesThatTheImageReadsCount(t *testing.T) {
	t.Parallel()
	const debezium, confluent = "BOOTSTRAP_SERVERS=k:1 OFFSET_STORAGE_TOPIC=o ", "CONNECT_BOOTSTRAP_SERVERS=k:1 "
	for _, c := range [][2]string{
		{debezium, "json-with-schema"},
		{debezium + "KEY_CONVERTER=Json KEY_CONVERTER_SCHEMAS_ENABLE=false", "json-with-schema"},
		{debezium + "CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE=false", "json"},
		{debezium + "CONNECT_KEY_CONVERTER=Json KEY_CONVERTER=String", "string"},
		{debezium + "CONNECT_KEY_CONVERTER=String CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE=false", "unknown"},
		{debezium + "SCHEMA_REGISTRY=r", "unknown"},
		{confluent + "CONNECT_KEY_CONVERTER=String KEY_CONVERTER=Json", "string"},
	} {
		list := strings.Fields(c[0])
		compose := "services:\n  connect:\n    environment:\n    - " + strings.Join(list, "\n    - ")
		for _, file := range []string{strings.Join(list, "\n"), compose} {
			in := with("key.converter=")
			if in.Worker = []byte(file); c[1] != "unknown" {
				expect(t, c[1], translated(t, in).Tables[0].Debezium.KeyConverter)
			} else if r, err := in.Translate(); len(r.Losses) != 1 || r.Losses[0].Key != "key.converter" {
				t.Errorf("%s: %v, %v", file, r.Losses, err)
			}
		}
	}
}

func TestHereDocumentIsReadAsTheShellSendsIt(t *testing.T) {
	t.Parallel()
	rule := translated(t, fromdebezium.Input{KeyConverter: "json", ValueConverter: "json", Connector: []byte(`
curl -d @- $URL <<EOF
{"connector.class": "MySql", "database.hostname": "db", "database.user": "u", "table.include.list": "a\\\\.b",
"producer.override.bootstrap.servers": "k:1", "transforms.o.route.topic.replacement": "e.\${routedByValue}",
"transforms": "o", "transforms.o.type": "` + eventRouter + `"}
EOF`)}).Tables[0]
	expect(t, "a.b e.${routedByValue}", rule.Table, rule.Debezium.TopicReplacement)
}

func TestWhatTheFilesLeaveOpenIsNamed(t *testing.T) {
	t.Parallel()
	in := with("value.converter=BinaryData", "value.converter.delegate.converter.type=Json", "table.include.list=",
		"table.whitelist=a.b")
	in.Worker = []byte("bootstrap.servers=w:1\nexactly.once.source.support=${EOS}")
	r, err := in.Translate()
	for _, key := range []string{"delegate.converter.type", "table.whitelist", "exactly.once.source.support"} {
		if said := fmt.Sprint(r.Notes, r.Losses, err); !strings.Contains(said, key) {
			t.Errorf("%s is not in %s", key, said)
		}
	}
}

const twoRouters = "table.include.list=a.b,a.c\ntransforms=outbox,other\ntransforms.other.type=" + eventRouter + `
transforms.other.route.topic.replacement=other
transforms.outbox.route.topic.replacement=first
transforms.outbox.predicate=is
predicates.is.type=org.apache.kafka.connect.transforms.predicates.TopicNameMatches
predicates.is.pattern=p.a.c
`

func TestEachTableGetsTheFirstRouterThatApplies(t *testing.T) {
	t.Parallel()
	for negate, want := range map[string]string{"false": "a.c first a.b other", "true": "a.b first a.c other"} {
		var got []any
		for _, rule := range translated(t, with(twoRouters, "transforms.outbox.negate="+negate)).Tables {
			got = append(got, rule.Table, rule.Debezium.TopicReplacement)
		}
		expect(t, want, got...)
	}
}

func TestTableListsBecomeNamesAndPatterns(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		`^a\\.(out|in)box$`:             "a.outbox a.inbox",
		"s[1-2].events?":                "s1.event s1.events s2.event s2.events",
		`t_.*\\.outbox, a.b, A.B`:       "t_%.outbox a.b",
		"a.b,c.d\ndatabase.whitelist=a": "a.b c.d",
		"a.b,c.d\ndatabase.blacklist=a": "a.b c.d",
		"a.b,c.d\ndatabase.whitelist=a\ntopic.prefix=\ndatabase.server.name=old": "a.b",

		".*outbox\ndatabase.include.list=x,y": "x.%outbox y.%outbox",
		"a.b,c.d\ndatabase.include.list=A":    "a.b",
		"a.b,c.d\ndatabase.exclude.list=a.*":  "c.d",
		"a.b,a.s\nsignal.data.collection=a.s": "a.b",
	} {
		var got []any
		for _, rule := range translated(t, with("table.include.list="+list)).Tables {
			got = append(got, rule.Table)
		}
		expect(t, want, got...)
	}
}

func TestPlaceholdersBecomeReferences(t *testing.T) {
	t.Parallel()
	c := translated(t, with("database.hostname=${env:HOST}", "database.port=${PORT:-1}", "database.user=$WHO",
		"database.password=${PW:-hunter2}", "transforms.outbox.route.topic.replacement=${env:WHO}.${routedByValue}"),
		"HOST=h", "WHO=u", "PW=pw")
	expect(t, "[h:1] u pw u.${routedByValue}",
		c.Source.Addresses, c.Source.User, c.Source.Password.Value, c.Tables[0].Debezium.TopicReplacement)
}

func TestGuaranteesAreKept(t *testing.T) {
	t.Parallel()
	c := translated(t, with("exactly.once.support=required", "snapshot.mode=WHEN_NEEDED"))
	expect(t, "exactly-once kafka snapshot true true",
		c.Kafka.Delivery, c.Checkpoint.Store, c.Source.OnGap, c.Kafka.CreateTopics.ByBroker, c.Source.IgnoreTableCase)
	in := with()
	in.Worker = []byte("bootstrap.servers=w:1\nexactly.once.source.support=enabled")
	expect(t, "exactly-once", translated(t, in).Kafka.Delivery)
}

func TestOptionsWithoutEffectChangeNothing(t *testing.T) {
	t.Parallel()
	dead := with("database.whitelist=a", "database.dbname=a", "plugin.name=pgoutput", "route.by.field=x",
		"transforms.outbox.payload.field=x", "transforms.outbox.table.field.event.payload.id=x", "transforms.old.type=x",
		"value.converter.schemas.enable=true", "key.converter.schema.registry.url=x")
	expect(t, strings.TrimSpace(string(config.Print(translated(t, with())))), string(config.Print(translated(t, dead))))
}

func TestServerFormatsDecideTheConverters(t *testing.T) {
	t.Parallel()
	c := translated(t, fromdebezium.Input{Connector: []byte(`quarkus.log.level=INFO
debezium.sink.type=kafka
debezium.sink.kafka.producer.bootstrap.servers=${KAFKA:k:9092}
debezium.source.connector.class=io.debezium.connector.mysql.MySqlConnector
DEBEZIUM_SOURCE_DATABASE_HOSTNAME=db
debezium.source.database.user=u
debezium.source.table.include.list=a.b
debezium.source.key.converter=org.apache.kafka.connect.storage.StringConverter
debezium.format.value=simplestring
debezium.format.header.schemas.enable=false
debezium.transforms=o
debezium.transforms.o.route.topic.replacement=e.$${routedByValue}
debezium.transforms.o.table.fields.additional.placement=n:partition,type:header
debezium.transforms.o.type=` + eventRouter)})
	d := c.Tables[0].Debezium
	expect(t, "[k:9092] json-with-schema string json e.${routedByValue} [type:header]",
		c.Kafka.Brokers, d.KeyConverter, d.ValueConverter, d.HeaderConverter, d.TopicReplacement, d.Additional)
}

func TestKafkaLoginIsTranslated(t *testing.T) {
	t.Parallel()
	in := with()
	in.Worker = []byte(`bootstrap.servers=w:1
producer.security.protocol=SASL_SSL
producer.ssl.truststore.location=/t.jks
producer.ssl.truststore.password=hunter2
producer.sasl.mechanism=OAUTHBEARER
producer.sasl.oauthbearer.token.endpoint.url=https://login.example.com/token
producer.sasl.jaas.config=Module required clientId='id' clientSecret="hunter2" extension_logicalCluster=lkc;`)
	k := translated(t, in).Kafka
	expect(t, "verify-identity /t.p12 oauthbearer id https://login.example.com/token map[logicalCluster:lkc]",
		k.TLS.Mode, k.TLS.Truststore, k.SASL.Mechanism, k.SASL.User, k.SASL.OAuth.TokenURL, k.SASL.OAuth.Extensions)
}

func TestNothingUncertainPassesSilently(t *testing.T) {
	t.Parallel()
	lines := map[string]string{
		twoRouters + "transforms=outbox":               "table.include.list (a.b)",
		twoRouters + "table.include.list=a.*":          "transforms.outbox.predicate",
		twoRouters + "table.include.list=a.b,a.C":      "transforms.outbox.predicate",
		twoRouters + "predicates.is.type=HasHeaderKey": "transforms.outbox.predicate",
		twoRouters + "transforms.outbox.predicate=":    "transforms.other.type",
	}
	for _, line := range []string{
		"database.user=${file:/db.properties:user}", "database.password=${secrets:ns/db:password}",
		"database.hostname={{ .Values.host }}", "key.converter=${env:CLASS}", "key.converter=com.acme.JsonConverter",
		`table.include.list=a.b\\d+`, "table.include.list=", "table.include.list=outbox", "skipped.operations=c,d",
		"transforms.outbox.route.topic.regex=(?!x)(?<routedByValue>.*)", "snapshot.mode=always",
		"transforms.outbox.route.topic.replacement=$${routedByValue}", "exactly.once.support=requested",
		`transforms.outbox.route.topic.replacement=\\${routedByValue}`,
		"producer.override.partitioner.class=RoundRobinPartitioner", "key.converter.converter.encoding=UTF-16",
	} {
		lines[line], _, _ = strings.Cut(line, "=")
	}
	for line, key := range lines {
		if _, losses, err := translate(t, least(line), ""); !strings.Contains(fmt.Sprint(losses), key+": ") {
			t.Errorf("%s: %v, %v, want a loss of %s", line, losses, err, key)
		}
	}
}

func TestOffsetWithoutGTIDsStartsAtItsFile(t *testing.T) {
	t.Parallel()
	in := with()
	in.Offset = []byte(`{"file": "binlog.000007", "pos": "236", "event": 2, "row": 1,}`)
	s := translated(t, in).Source
	expect(t, "file binlog.000007:4", s.Position, s.Start)
}

func TestShortenedNamesStayDistinct(t *testing.T) {
	t.Parallel()
	long, names := strings.Repeat("a", 48), map[string]bool{}
	for _, name := range []string{"заказы", "счета", long + "1", long + "2"} {
		names[translated(t, with("name="+name)).Name] = true
	}
	expect(t, "4", len(names))
}

func TestATruststoreIsTranslatedToAModeThatUsesIt(t *testing.T) {
	t.Parallel()
	const truststore = "database.ssl.truststore=/t.p12"
	for _, c := range []struct{ mode, store, want string }{
		{"", truststore, "verify-ca"},
		{"database.ssl.mode=required", truststore, "verify-ca"},
		{"database.ssl.mode=verify_identity", truststore, "verify-identity"},
		{"database.ssl.mode=required", "", "required"},
	} {
		in := with(c.mode, c.store)
		r, err := in.Translate()
		if err != nil || !strings.Contains(string(r.YAML), "mode: "+c.want+"\n") {
			t.Errorf("%+v: got %v and\n%s", c, err, r.YAML)
		}
		expect(t, c.want, translated(t, in).Source.TLS.Mode)
	}
}
