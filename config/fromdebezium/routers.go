package fromdebezium

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/wildcard"
)

const routerClass = "io.debezium.transforms.outbox.EventRouter"

// router is one Outbox Event Router in the chain of transformations.
type router struct {
	prefix string // of its options
	// topics is its predicate; nil matches all. anyCase is the same without regard to case.
	topics, anyCase *regexp.Regexp
	negate          bool
	tables          []table
}

// routers reads the chain of transformations.
func (t *translator) routers() (routers []*router, err error) {
	for _, name := range split(t.get("transforms")) {
		prefix := "transforms." + name + "."
		if t.used[prefix+"type"] {
			continue
		}
		switch class := t.get(prefix + "type"); {
		case class == routerClass || strings.HasPrefix(class, routerClass+"$"):
			r := &router{prefix: prefix}
			t.predicate(r)
			routers = append(routers, r)
		case class == "":
			return nil, fmt.Errorf("%.100stype is missing", oneLine(prefix))
		default:
			t.skip(prefix)
			t.lose(prefix+"type", "the transformation %s does not run here", class)
		}
	}
	if len(routers) == 0 {
		return nil, fmt.Errorf("no transformation is an %s, so there is no rule to translate; to infer one from the "+
			"connector's records, run: outbox-relay init DATABASE.TABLE --topics TOPIC --mysql mysql://USER@HOST "+
			"--brokers BROKERS", routerClass)
	}
	return routers, nil
}

func (t *translator) predicate(r *router) {
	key := r.prefix + "predicate"
	name := t.get(key)
	if name == "" {
		return
	}
	negate := t.enabled(r.prefix+"negate", false)
	switch class := t.get("predicates." + name + ".type"); shortClass(class) {
	case "RecordIsTombstone": // an insert never is
		r.negate = !negate
	case "TopicNameMatches":
		pattern := t.get("predicates." + name + ".pattern")
		topics, err := regexp.Compile(`^(?:` + pattern + `)$`)
		if err != nil || javaClass.MatchString(pattern) {
			t.lose(key, "its pattern cannot be evaluated here: check which tables this router's rules name")
			return
		}
		r.topics, r.anyCase, r.negate = topics, regexp.MustCompile("(?i)"+topics.String()), negate
		if strategy := shortClass(t.in["topic.naming.strategy"]); strategy != "" && !hasPrefix(strategy, "DefaultTopic") {
			t.lose(key, "it depends on topic.naming.strategy: check which tables this router's rules name")
		}
	default:
		t.lose(key, "the predicate %q cannot be evaluated here: check which tables this router's rules name", class)
	}
}

// applies reports whether the router takes the records of a topic, in which % stands for unknown text.
func (r *router) applies(topic string) (applies, certain bool) {
	if r.topics == nil {
		return !r.negate, true
	}
	// Only a wildcard in the predicate matches both a short name and a long one with control characters.
	short, odd := strings.ReplaceAll(topic, "%", "x"), strings.ReplaceAll(topic, "%", strings.Repeat("\x01_-0aZ", 11))
	if r.topics.MatchString(short) && r.topics.MatchString(odd) {
		return !r.negate, true
	}
	return r.negate, !wildcard.Is(topic) && !r.anyCase.MatchString(topic)
}

var notInTopic = regexp.MustCompile(`[^A-Za-z0-9._%-]`)

// assign gives each table to the first router that applies. Later ones pass on what is no longer a change event.
func (t *translator) assign(tables []table, routers []*router) {
	prefix := placeholder.ReplaceAllString(t.in[t.topicPrefixKey()], "%")
	for _, one := range tables {
		topic := strings.Join([]string{prefix, one.schema, one.name}, cmp.Or(t.in["topic.delimiter"], "."))
		topic = notInTopic.ReplaceAllString(topic, "_")
		i := slices.IndexFunc(routers, func(r *router) bool {
			applies, certain := r.applies(topic)
			if !certain {
				t.lose(r.prefix+"predicate", "it may or may not match %s: "+
					"write topic.prefix and each table exactly, and translate again", topic)
			}
			return applies || one == table{}
		})
		if i < 0 {
			t.lose(t.in.first("table.include.list", "table.whitelist")+" ("+one.String()+")",
				`no router applies to this table; if it is an outbox, "outbox-relay init --topics" can infer its rule`)
			continue
		}
		routers[i].tables = append(routers[i].tables, one)
	}
	for _, r := range routers {
		if len(r.tables) == 0 {
			t.lose(r.prefix+"type", "no table is known to reach this router: fill in or drop its rule")
			r.tables = []table{{}}
		}
	}
}
