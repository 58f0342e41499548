package fromdebezium

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// contents are the connectors and workers in a file, however it wraps them.
type contents struct {
	connectors, workers []settings
	err                 error
}

func read(file []byte) (*contents, error) {
	text, err := plainText(file)
	if err != nil {
		return nil, err
	}
	tree, _, err := parse(text)
	var c contents
	c.search(tree)
	return &c, cmp.Or(err, c.err)
}

// readConnector is read for a file that may also be a script or a note with the connector inside.
func readConnector(file []byte) (*contents, error) {
	text, err := plainText(file)
	if err != nil {
		return nil, err
	}
	var whole, inside contents
	tree, structured, err := parse(text)
	whole.search(tree)
	if structured {
		if len(whole.connectors) > 0 {
			return &whole, whole.err
		}
		inside.workers = whole.workers // as in a Compose file that also registers the connector
	}
	trees, insideErr := embedded(text)
	inside.search(trees)
	if len(inside.connectors) > 0 || insideErr != nil {
		return &inside, cmp.Or(insideErr, inside.err)
	}
	if err == nil && len(whole.connectors) == 0 && bytes.Contains(text, []byte(classKey)) {
		err = errors.New("the file mentions connector.class, but its format is not recognized; " +
			"pass the JSON from GET /connectors/NAME/config")
	}
	return &whole, cmp.Or(err, whole.err)
}

// at follows a path through nested objects. It returns the zero value if there is no T.
func at[T any](tree any, path ...string) T {
	for _, key := range path {
		object, _ := tree.(map[string]any)
		tree = object[key]
	}
	value, _ := tree.(T)
	return value
}

func (c *contents) search(tree any) {
	for _, element := range at[[]any](tree) {
		c.search(element)
	}
	object := at[map[string]any](tree)
	if object == nil {
		object = variables(at[[]any](tree))
	}
	keys := slices.Sorted(maps.Keys(object))
	has := func(names ...string) bool {
		return slices.ContainsFunc(keys, func(key string) bool { return slices.Contains(names, settingName(key)) })
	}
	resource := settings{"name": at[string](tree, "metadata", "name"), classKey: at[string](tree, "spec", "class")}
	switch kind := at[string](tree, "kind"); {
	case kind == "KafkaConnector": // Strimzi
		c.add(&c.connectors, resource, tree, "spec", "config")
	case kind == "Connector": // Confluent for Kubernetes
		c.add(&c.connectors, resource, tree, "spec", "configs")
	case kind == "KafkaConnect":
		c.add(&c.workers, strimziWorker(object["spec"]), tree, "spec", "config")
	case kind != "" && kind != "List":
	case at[map[string]any](tree, "config") != nil:
		c.add(&c.connectors, settings{"name": at[string](tree, "name")}, tree, "config")
	case has(classKey, serverSource+classKey):
		c.add(&c.connectors, settings{}, object)
	case has("bootstrap.servers", "key.converter", "value.converter"):
		c.add(&c.workers, settings{}, effective(object))
	default:
		for _, key := range keys {
			c.search(object[key])
		}
	}
}

// add appends the settings at a path, on top of defaults.
func (c *contents) add(list *[]settings, defaults settings, tree any, path ...string) {
	s, err := flatten(at[map[string]any](tree, path...))
	maps.Copy(defaults, s)
	*list, c.err = append(*list, defaults), cmp.Or(c.err, err)
}

// strimziWorker returns the settings that Strimzi derives from the spec of a KafkaConnect.
func strimziWorker(spec any) settings {
	s := settings{
		"bootstrap.servers": at[string](spec, "bootstrapServers"),
		"key.converter":     "JsonConverter", "value.converter": "JsonConverter",
	}
	protocol := "PLAINTEXT"
	if at[any](spec, "tls") != nil {
		protocol = "SSL"
	}
	if login := at[string](spec, "authentication", "type"); login != "" && login != "tls" {
		protocol = "SASL_" + protocol
		s["producer.sasl.mechanism"] = strings.Replace(login, "oauth", "oauthbearer", 1)
		s["producer.sasl.oauthbearer.token.endpoint.url"] = at[string](spec, "authentication", "tokenEndpointUri")
		s["producer.sasl.jaas.config"] = fmt.Sprintf("username=%q",
			cmp.Or(at[string](spec, "authentication", "username"), at[string](spec, "authentication", "clientId")))
	}
	s["producer.security.protocol"] = protocol
	return s
}

// connector returns the file's only connector, or else its only one with an outbox.
func (c *contents) connector() (settings, error) {
	outboxes := slices.DeleteFunc(slices.Clone(c.connectors), func(s settings) bool {
		return !slices.Contains(slices.Collect(maps.Values(s)), routerClass)
	})
	switch {
	case len(c.connectors) == 0:
		return nil, errors.New("the file has no connector.class or kind: KafkaConnector; " +
			"only Debezium's MySQL connector can be translated")
	case len(outboxes) > 1:
		return nil, fmt.Errorf("the file has %d outbox connectors: put each into a file of its own", len(outboxes))
	case len(outboxes) == 1:
		return outboxes[0], nil
	}
	return c.connectors[0], nil
}

// worker returns the worker in its own file, else the one beside the connector, else nil.
func (c *contents) worker(file []byte) (_ settings, err error) {
	if file != nil {
		if c, err = read(file); err != nil {
			return nil, fmt.Errorf("the worker's configuration: %w", err)
		}
		if len(c.workers) != 1 {
			return nil, fmt.Errorf("the worker's file has %d configurations with bootstrap.servers or converters, not one",
				len(c.workers))
		}
	}
	if len(c.workers) != 1 {
		return nil, nil
	}
	return c.workers[0], nil
}
