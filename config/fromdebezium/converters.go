package fromdebezium

import (
	"cmp"
	"slices"
	"strings"
)

// converterNames maps classes, without package and suffix, to the relay's names.
var converterNames = map[string]string{
	"String": "string", "Json": "json-with-schema", "SimpleHeader": "simple",
	"BinaryData": "binary", "ByteBuffer": "binary", "ByteArray": "binary",
}

// converterChoices are the converters of each part of a record.
var converterChoices = map[string][]string{
	"key":    {"string", "json", "json-with-schema"},
	"value":  {"string", "json", "json-with-schema", "binary"},
	"header": {"string", "json", "json-with-schema", "simple"},
}

func shortClass(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// converter returns the relay's name for the converter of a part of the record; stated is the user's word on the
// worker's. After a loss the name is invalid, so that the configuration is refused until someone decides.
func (t *translator) converter(part, stated string) string {
	key := part + ".converter"
	if t.in[key] == "" { // Connect takes a converter's options from where it takes the class
		for _, option := range t.in.keys(key + ".") {
			t.leave(option, "Connect ignores it unless the connector also sets "+key)
			delete(t.in, option)
			delete(t.used, option)
		}
		if slices.Contains(converterChoices[part], stated) {
			return stated
		}
		t.in.copyFrom(t.worker, key, key)
		t.in[key] = cmp.Or(stated, t.in[key])
	} else if stated != "" {
		t.note("--" + part + "-converter has no effect, because the file decides " + key)
	}
	class := t.get(key)
	name := converterNames[strings.TrimSuffix(shortClass(class), "Converter")]
	custom := strings.Contains(class, ".") && !hasPrefix(class, "org.apache.kafka.", "io.debezium.")
	switch {
	case class == "" && part == "header":
		return "simple"
	case class == "" && t.worker != nil:
		t.lose(key, "the worker's file does not settle it (Debezium's image ignores CONNECT_%s_CONVERTER): "+
			"look at a record, and pass --%s-converter", strings.ToUpper(part), part)
		t.skip(key + ".")
		return "unknown"
	case class == "":
		t.lose(key, "the worker's converter applies, and a guess could change records and partitions: "+
			"pass --worker FILE or --%s-converter", part)
		return "unknown"
	case part == "value" && shortClass(class) == "AvroConverter":
		t.lose(key, "the converter %s is not known here; the relay can encode with the schema that it has registered: "+
			"see docs/adopt/debezium.md#avro-and-protobuf", class)
		t.skip(key + ".")
		return class
	case custom || !slices.Contains(converterChoices[part], name):
		t.lose(key, "the converter %s is not known here", class)
		t.skip(key + ".")
		return class
	}
	json := name == "json-with-schema"
	if json && !t.enabled(key+".schemas.enable", true) {
		name = "json"
	}
	for _, option := range t.in.keys(key + ".") {
		switch value := strings.ToLower(t.in[option]); {
		case t.used[option] || value == "":
		case json && option == key+".decimal.format" && value != "base64":
			t.lose(option, "decimals are written in base64 here")
		case name == "string" && strings.HasSuffix(option, ".encoding") && value != "utf8" && value != "utf-8":
			t.lose(option, "text is written in UTF-8 here")
		case json && option == key+".replace.null.with.default" && value != "false":
			t.lose(option, "the defaults of columns are not known here")
		case name == "binary" && hasPrefix(option, key+".delegate."):
			t.leave(option, "it applies only if the payload column is not binary")
			if option == key+".delegate.converter.type" {
				t.note("if the payload column is not binary, Debezium uses " + option + ": set value_converter to match")
			}
		default:
			t.leave(option, "it does not change this converter's outbox records")
		}
	}
	return name
}
