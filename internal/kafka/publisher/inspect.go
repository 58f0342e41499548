package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/support/backoff"
)

// Inspection is what [Inspect] found.
type Inspection struct {
	// Seeds are the addresses of Options.Brokers.
	Seeds []BrokerInspection
	// Brokers are those that the cluster advertises. Each may lead partitions, so all must be reachable.
	Brokers []BrokerInspection
	// ProducerID is why no producer id could be obtained, or nil.
	ProducerID error
	// Topics are in the order requested.
	Topics []TopicInspection
}

// BrokerInspection is the result for one address.
type BrokerInspection struct {
	ID   int32 // -1 for a bootstrap address
	Addr string
	Err  error // why it cannot be used, or nil
}

// TopicInspection is the result for one topic. Unknown numbers are 0.
type TopicInspection struct {
	Name   string
	Exists bool
	// Err is why the topic could not be inspected. A missing topic is not an error.
	Err        error
	Partitions int
	// ReplicationFactor is the lowest of its partitions.
	ReplicationFactor int
	// Leaderless is how many partitions have no leader now.
	Leaderless int
	// InSync is the lowest number of in-sync replicas that a partition has now.
	InSync int
	// Write reports whether the user may write to it.
	Write Permission
	// ConfigErr is why its configuration could not be read, or nil.
	ConfigErr       error
	MinInSync       int
	MaxMessageBytes int
	CleanupPolicy   string
	// UncleanElection is set if a replica that lacks acknowledged records may become the leader.
	UncleanElection bool
}

// Permission is a broker's report on one operation.
type Permission uint8

const (
	// PermissionUnknown means that the broker does not report it.
	PermissionUnknown Permission = iota
	// PermissionGranted means that the user may perform the operation.
	PermissionGranted
	// PermissionDenied means that the user may not.
	PermissionDenied
)

// Inspect reports the state of the brokers and topics. It changes nothing, except that it uses up a producer id. It
// uses the connection settings of o, which needs no callbacks. It fails if the options are invalid, ctx ends or no
// broker responds. In the last two cases the Inspection holds what was learned until then.
func Inspect(ctx context.Context, o Options, topics []string) (*Inspection, error) {
	return inspect(ctx, o, topics, everyBroker)
}

// InspectTopics is like Inspect, but logs in to only one broker. Its Seeds end with the first address that works, and
// its Brokers are listed without being tested.
func InspectTopics(ctx context.Context, o Options, topics []string) (*Inspection, error) {
	return inspect(ctx, o, topics, oneBroker)
}

// reach says to which brokers an inspection connects.
type reach uint8

const (
	everyBroker reach = iota
	oneBroker
)

func inspect(ctx context.Context, o Options, topics []string, dials reach) (*Inspection, error) {
	s, err := o.clientSettings()
	if err != nil {
		return nil, err
	}

	// The first connection that works is kept for the remaining requests.
	in := &Inspection{}
	var l *conn.Link
	var at string
	for _, addr := range s.Brokers {
		found, err := conn.Dial(ctx, &s.conn, addr, controlReadTimeout, nil)
		in.Seeds = append(in.Seeds, BrokerInspection{ID: -1, Addr: addr, Err: err})
		switch {
		case err != nil:
		case l == nil:
			l, at = found, addr
		default:
			found.Close()
		}
		if l != nil && dials == oneBroker {
			break
		}
	}
	if l == nil {
		return in, errors.Join(ctx.Err(), errors.New("kafka: no broker can be reached"))
	}
	defer l.Close()
	if err := in.inspect(ctx, s, l, at, topics, dials); err != nil {
		return in, errors.Join(ctx.Err(), err)
	}
	return in, nil
}

func (in *Inspection) inspect(
	ctx context.Context, s *settings, l *conn.Link, addr string, topics []string, dials reach,
) error {
	meta, err := l.Broker.GetMetadata(s.inspectionRequest(topics))
	if err != nil {
		return s.conn.Explain(l, addr, err)
	}
	for _, b := range meta.Brokers {
		broker := BrokerInspection{ID: b.ID(), Addr: b.Addr()}
		if dials == everyBroker {
			var found *conn.Link
			if found, broker.Err = conn.Dial(ctx, &s.conn, b.Addr(), controlReadTimeout, nil); broker.Err == nil {
				found.Close()
			}
		}
		in.Brokers = append(in.Brokers, broker)
	}
	if in.ProducerID, err = inspectProducer(ctx, s, l); err != nil {
		return err
	}
	named := make(map[string]*sarama.TopicMetadata, len(meta.Topics))
	for _, m := range meta.Topics {
		named[m.Name] = m
	}
	for _, name := range topics {
		in.Topics = append(in.Topics, inspectTopic(name, named[name]))
	}
	in.readConfigs(l)
	return ctx.Err()
}

// inspectionRequest asks for the brokers, and for the metadata and permissions of exactly these topics.
func (s *settings) inspectionRequest(topics []string) *sarama.MetadataRequest {
	req := sarama.NewMetadataRequest(s.version, topics)
	if len(topics) == 0 {
		req.Topics = []string{} // NewMetadataRequest has set nil, which asks for all topics
	}
	req.IncludeTopicAuthorizedOperations = true
	return req
}

// inspectProducer asks for a producer id, repeatedly while the broker is starting. refused is the broker's error code,
// and failed is an error that ends the inspection.
func inspectProducer(ctx context.Context, s *settings, l *conn.Link) (refused, failed error) {
	for i := range 5 {
		resp, err := l.Broker.InitProducerID(s.initRequest())
		if err != nil {
			return nil, fmt.Errorf("kafka: requesting a producer id: %w", err)
		}
		if resp.Err == sarama.ErrNoError && resp.ProducerID >= 0 {
			return nil, nil
		}
		refused = resp.Err
		if v, _ := classify(resp.Err); v.class != classTransient && resp.Err != sarama.ErrNoError {
			return refused, nil
		}
		if err := backoff.Sleep(ctx, backoff.Delay(i+1, retryMin, retryMax)); err != nil {
			return refused, err
		}
	}
	return refused, nil
}

// writeOperation is the WRITE bit of a topic's authorized operations (KIP-430).
const writeOperation = 1 << 4

func inspectTopic(name string, m *sarama.TopicMetadata) TopicInspection {
	t := TopicInspection{Name: name}
	switch {
	case m == nil:
		t.Err = errTopicOmitted
		return t
	case m.Err == sarama.ErrUnknownTopicOrPartition:
		return t
	case m.Err != sarama.ErrNoError && m.Err != sarama.ErrLeaderNotAvailable:
		t.Err = m.Err
		if m.Err == sarama.ErrTopicAuthorizationFailed {
			t.Write = PermissionDenied
		}
		return t
	}
	t.Exists = true
	t.Partitions = len(m.Partitions)
	for i, p := range m.Partitions {
		if i == 0 || len(p.Replicas) < t.ReplicationFactor {
			t.ReplicationFactor = len(p.Replicas)
		}
		if i == 0 || len(p.Isr) < t.InSync {
			t.InSync = len(p.Isr)
		}
		if p.Leader < 0 {
			t.Leaderless++
		}
	}
	if permission.Reported(m.TopicAuthorizedOperations) {
		t.Write = PermissionDenied
		if m.TopicAuthorizedOperations&writeOperation != 0 {
			t.Write = PermissionGranted
		}
	}
	return t
}

var errTopicOmitted = errors.New("the broker's response omits the topic")

// readConfigs reads the settings of the topics that exist. Publishing works without them, so a failure only sets
// ConfigErr.
func (in *Inspection) readConfigs(l *conn.Link) {
	req := &sarama.DescribeConfigsRequest{Version: describeVersion}
	index := make(map[string]int)
	for i, t := range in.Topics {
		if t.Exists {
			index[t.Name] = i
			req.Resources = append(req.Resources, &sarama.ConfigResource{
				Type: sarama.TopicResource, Name: t.Name,
				ConfigNames: append([]string{"min.insync.replicas", "unclean.leader.election.enable"}, limitNames...),
			})
		}
	}
	if len(req.Resources) == 0 {
		return
	}

	// Each topic starts with an error, which its entry in the response clears.
	resp, err := l.Broker.DescribeConfigs(req)
	for _, i := range index {
		in.Topics[i].ConfigErr = cmp.Or(l.Redact(err), errTopicOmitted)
	}
	if err != nil {
		return
	}
	for _, r := range resp.Resources {
		i, ok := index[r.Name]
		if !ok {
			continue
		}
		t := &in.Topics[i]
		if r.ErrorCode != 0 {
			t.ConfigErr = sarama.KError(r.ErrorCode)
			continue
		}
		t.ConfigErr = nil
		for _, e := range r.Configs {
			switch e.Name {
			case "min.insync.replicas":
				t.MinInSync, _ = strconv.Atoi(e.Value)
			case "max.message.bytes":
				t.MaxMessageBytes, _ = strconv.Atoi(e.Value)
			case "unclean.leader.election.enable":
				t.UncleanElection = e.Value == "true"
			case "cleanup.policy":
				t.CleanupPolicy = e.Value
			}
		}
	}
}

// Explain returns a message that says why the broker at addr cannot be used, and what to do.
func Explain(o Options, addr string, err error) string {
	c := conn.Options{TLS: o.TLS, SASL: o.SASL, Bootstrap: o.Brokers}
	return c.Explain(nil, addr, err).Error()
}
