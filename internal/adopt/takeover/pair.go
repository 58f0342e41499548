package takeover

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/support/tracetext"
	"outbox-relay/router"
)

// The parts of a record that can differ. A header's is headerPart and its name.
const (
	rowPart       = "rule"
	topicPart     = "topic"
	copyPart      = "second topic"
	keyPart       = "key"
	valuePart     = "value"
	headerPart    = "header "
	tracePart     = "trace"
	partitionPart = "partition"
)

// partitioners are the values of kafka.partitioner.
var partitioners = []string{"murmur2", "crc32", "fnv1a"}

var (
	// tracingHeader matches what a tracing agent adds as it sends. No row can have those values.
	tracingHeader = regexp.MustCompile(
		`(?i)^(trace(parent|state)|baggage|b3|x-b3-.*|uber-trace-id|x-datadog-.*|dd-pathway.*|sw8.*|newrelic|` +
			`elastic-?apm-?traceparent|x-amzn-trace-id|sentry-trace)$`)
	// varyingHeader matches those whose values depend on when or by which process a record is sent.
	varyingHeader = regexp.MustCompile(`^(ce_time|__debezium\.context\.runId)$`)
)

// pair is a row and the old sender's record of it.
type pair struct {
	row  string // its name
	key  string // its SQL condition
	rule int
	old  *sarama.ConsumerMessage

	differences []difference // but for the partition
	affinity    int          // how much of the old key and topic the row has, which tells equal rows apart
	updated     bool         // this is its INSERT, which meets other conditions than the row does now
	respelled   bool         // the value is equal JSON in other bytes
	otherValue  []byte       // the relay's, if it differs
	added       []string     // the headers that only the relay sends
	untraced    []string     // the tracing headers that it would not send like that
	omitted     []string     // the context headers of a connector without the router, which the relay would not send

	// hashed is the key that chooses among several partitions, and placed has the partition by each partitioner. Both
	// are nil if the relay may use any, or the topic has one.
	hashed     []byte
	placed     map[string]int32
	partitions int32

	table   router.TableName
	sources []source // of its row
}

type difference struct {
	part, what string
	absent     bool   // the relay would not send this header
	values     string // both payloads
	poison     router.Reason
}

func (p *pair) differ(part, what string) {
	p.differences = append(p.differences, difference{part: part, what: what})
}

// fitsBetter reports whether a row is closer to its record than that of another pair, which may be nil.
func (p *pair) fitsBetter(other *pair) bool {
	return other == nil || cmp.Or(len(other.differences)-len(p.differences), p.affinity-other.affinity) > 0
}

func (p *pair) differsIn(part string) bool {
	return slices.ContainsFunc(p.differences, func(d difference) bool { return d.part == part })
}

func (p *pair) compare(rec *router.Record) {
	const both = "the existing publisher's is %s, and the relay's would be %s"
	old := p.old
	if rec.Topic != old.Topic {
		p.differ(topicPart, fmt.Sprintf(both, old.Topic, rec.Topic))
	}
	if !same(rec.Key, old.Key) {
		p.differ(keyPart, fmt.Sprintf(both, shown(old.Key), shown(rec.Key)))
	}
	switch {
	case same(rec.Value, old.Value):
	case watch.SameJSON(rec.Value, old.Value), sameMembers(texts{rec.Value, old.Value}, 0):
		p.respelled = true
	default:
		p.otherValue = bytes.Clone(rec.Value)
		from := excerptStart(old.Value, rec.Value)
		p.differences = append(p.differences, difference{
			part: valuePart, what: fmt.Sprintf(both, size(old.Value), size(rec.Value)),
			values: fmt.Sprintf("from byte %d, "+both, from, shown(old.Value[from:]), shown(rec.Value[from:])),
		})
	}
	p.compareHeaders(rec.Headers, both)
	p.place(rec)
}

func (p *pair) compareHeaders(own []router.Header, both string) {
	var names []string
	theirs, ours := map[string][][]byte{}, map[string][][]byte{}
	for _, h := range p.old.Headers {
		name := string(h.Key)
		if theirs[name] == nil {
			names = append(names, name)
		}
		theirs[name] = append(theirs[name], h.Value)
	}
	for _, h := range own {
		if theirs[h.Key] == nil && ours[h.Key] == nil {
			p.added = append(p.added, h.Key)
		}
		ours[h.Key] = append(ours[h.Key], h.Value)
	}
	for _, name := range names {
		switch {
		case slices.EqualFunc(theirs[name], ours[name], equalHeaders):
		case ours[name] != nil && varyingHeader.MatchString(name):
		case name == tracetext.ParentKey && slices.EqualFunc(theirs[name], ours[name], sameTrace):
		case tracingHeader.MatchString(name):
			p.untraced = append(p.untraced, name)
		case ours[name] == nil && isContextHeader(name) && p.isUnrouted():
			p.omitted = append(p.omitted, name)
		case ours[name] == nil:
			p.differences = append(p.differences, difference{
				part: headerPart + name, absent: true,
				what: fmt.Sprintf("the existing publisher's is %s, and the relay would not send it", shownAll(theirs[name])),
			})
		default:
			p.differ(headerPart+name, fmt.Sprintf(both, shownAll(theirs[name]), shownAll(ours[name])))
		}
	}
}

func equalHeaders(a, b []byte) bool { return bytes.Equal(a, b) || watch.SameJSON(a, b) }

// sameTrace reports whether two values of traceparent differ only in their spans.
func sameTrace(a, b []byte) bool {
	return tracetext.TraceID(a) != nil && bytes.Equal(tracetext.TraceID(a), tracetext.TraceID(b))
}

// cutTrace returns the column whose trace the old record continues and the relay's would not, or "".
func (p *pair) cutTrace() string {
	if !slices.Contains(p.untraced, tracetext.ParentKey) {
		return ""
	}

	sent, _ := p.header(tracetext.ParentKey)
	for _, s := range p.sources {
		if s.isColumn() && sameTrace(sent, tracetext.Parent(s.text)) {
			return s.column.Name
		}
	}
	return ""
}

// header returns the first one with a name in the old record.
func (p *pair) header(name string) (value []byte, has bool) {
	for _, h := range p.old.Headers {
		if string(h.Key) == name {
			return h.Value, true
		}
	}
	return nil, false
}

// place asks the publisher for the partition. It passes the old record's key, so that a wrong key does not hide a
// wrong partitioner.
func (p *pair) place(rec *router.Record) {
	trial := router.Record{Key: p.old.Key, PartitionKey: rec.PartitionKey, Partition: rec.Partition}
	hashes := rec.Partition == router.AnyPartition
	if hashes && p.partitions < 2 {
		return
	}

	placed := map[string]int32{}
	for _, name := range partitioners {
		placed[name] = publisher.Options{Partitioner: name}.PartitionOf(&trial, p.partitions)
		if placed[name] == router.AnyPartition {
			return
		}
	}

	p.placed = placed
	if hashes {
		p.hashed = bytes.Clone(trial.OrderingKey())
	}
}

// misplacedBy reports whether a partitioner would put the record into another partition than the old sender did.
func (p *pair) misplacedBy(partitioner string) bool {
	return p.placed != nil && p.placed[partitioner] != p.old.Partition
}

// same tells null from empty.
func same(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }

const shownBytes = 80

func shown(text []byte) string {
	switch {
	case text == nil:
		return "null"
	case len(text) > shownBytes:
		return fmt.Sprintf("%q...", text[:shownBytes])
	}
	return fmt.Sprintf("%q", text)
}

func shownAll(values [][]byte) string {
	text := shown(values[0])
	if len(values) > 1 {
		text += " and then " + shown(values[1])
	}
	return text
}

func size(value []byte) string {
	if value == nil {
		return "null"
	}
	return fmt.Sprintf("%d bytes long", len(value))
}

// excerptStart returns an offset shortly before the first byte in which two values differ.
func excerptStart(a, b []byte) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return max(n-shownBytes/2, 0)
}
