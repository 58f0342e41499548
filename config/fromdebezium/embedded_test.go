package fromdebezium_test

import (
	"fmt"
	"strings"
	"testing"
)

const posted = `{"name": "n", "config": {
  "connector.class": "MySqlConnector", "database.hostname": "${HOST}", "database.user": "o'{",
  "topic.prefix": "p", "table.include.list": "a\\.b", "transforms": "o", "transforms.o.type": "` + eventRouter + `",
  "key.converter": "StringConverter", "value.converter": "StringConverter"}}`

func TestConnectorIsFoundInScriptsAndNotes(t *testing.T) {
	t.Parallel()
	want, _, err := translate(t, posted, "")
	if err != nil {
		t.Fatal(err)
	}
	single := strings.NewReplacer("'", `'\''`, "${HOST}", `'"$HOST"'`).Replace(posted)
	double := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(posted)
	indented := "      " + strings.ReplaceAll(posted, "\n", "\n      ")
	for _, text := range []string{
		"# orders\n" + posted,
		"#!/bin/sh\nset -e\nBOOTSTRAP_SERVERS=x:1\nf() {\n curl -d '" + single + "' ${URL}\n}\necho '{\"done\": 1}'",
		"# curl -d '{\"connector.class\": \"old\"}'\nsleep 5\ncurl -d \"" + double + "\" \"$URL\"",
		"set -e\ncurl -d @- <<EOF\n" + strings.ReplaceAll(posted, `\`, `\\`) + "\nEOF\n",
		"[Orders](x) need this:\n\n```json\n" + posted + "\n```\nThen {wait}.",
		"kind: ConfigMap\ndata:\n  orders.json: |\n" + indented,
		"register:\n\tcurl -d '" + strings.ReplaceAll(single, "\n", " \\\n") + "'",
	} {
		if got, _, err := translate(t, text, ""); err != nil || got != want {
			t.Errorf("%s\n%v\n%s", text, err, got)
		}
	}
	for text, want := range map[string]string{
		"set -e\ncurl -d '" + strings.Replace(posted, `"p",`, `"p"`, 1) + "'":                "check line 4",
		"resource \"c\" \"c\" {\n config = {\n \"connector.class\" = \"x\"\n }\n}":           "format is not recognized",
		"kubectl apply -f - <<EOF\nkind: KafkaConnector\nspec:\n  class: Other\nEOF\necho x": `is "Other"`,
	} {
		if _, _, err := translate(t, text, ""); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

func TestCommentsDoNotBecomeValues(t *testing.T) {
	t.Parallel()
	in := with("producer.override.bootstrap.servers=")
	in.Connector = []byte(strings.ReplaceAll(string(in.Connector), "producer.override.bootstrap.servers", "unknown"))
	for _, value := range []string{"k:1  # local", "k:1\u00a0# local", `"k:1" # "local"`, "'k:1'"} {
		in.Worker = []byte("OFFSET_STORAGE_TOPIC=o\nBOOTSTRAP_SERVERS=" + value)
		if r, err := in.Translate(); !strings.Contains(string(r.YAML), `brokers: ["k:1"]`) {
			t.Errorf("%s: %v\n%s", value, err, r.YAML)
		}
	}
	_, losses, _ := translate(t, least("producer.override.bootstrap.servers=k:1 # local"), "")
	if !strings.Contains(fmt.Sprint(losses), "move the comment") {
		t.Error(losses)
	}
}

func TestUnknownGroupIsNotCalledAPlaceholder(t *testing.T) {
	t.Parallel()
	_, losses, _ := translate(t, least("transforms.outbox.route.topic.replacement=events.${kind}"), "")
	if !strings.Contains(fmt.Sprint(losses), "has no group named kind") {
		t.Error(losses)
	}
}

func TestOnlyTheConnectorsOwnOffsetIsUsed(t *testing.T) {
	t.Parallel()
	const key, other = `["n",{"server":"p"}]`, `["billing",{"server":"p"}]`
	value := func(n int) string { return fmt.Sprintf(`{"file":"b.00000%d","pos":9}`, n) }
	rest := `{"offsets":[{"partition":{"server":%q},"offset":` + value(2) + `}]}`
	const second = `start: "b.000002:4"`
	for offset, want := range map[string]string{
		fmt.Sprintf(rest, "p"):       second,
		fmt.Sprintf(rest, "billing"): `topic.prefix "billing", not "p"`,
		key + "\t" + value(2):        second,
		other + "\t" + value(2):      `connector "billing", not "n"`,
		key + value(1) + "\n" + key + "-" + value(2) + "\n" + other + value(3) + "\nProcessed 3 messages": second,
		`{"schema":null,"payload":` + key + "}\t" + value(2):                                              second,
		fmt.Sprintf(`{"topic":"o","key":%q,"payload":%q}`, key, value(2)):                                 second,
		key + value(1) + "\n" + key + "\tnull\n" + other + value(3):                                       "it was deleted",
		value(1) + "\n" + value(2):                                                                        "several records",
		value(2) + "\n" + key:                                                                             "several records",
	} {
		if got, _, err := translate(t, least("name=n"), offset); !strings.Contains(fmt.Sprint(got, err), want) {
			t.Errorf("%s: %v, want %s\n%s", offset, err, want, got)
		}
	}
}
