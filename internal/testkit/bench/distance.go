package main

import (
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// This file puts a network between the contestants and the servers. The load and the consumer stay near the servers.

// mysqlRoundTrip is the distance of MySQL whenever Kafka is distant.
const mysqlRoundTrip = time.Millisecond

// roundTrips are the median times of a trivial request, in milliseconds, through the proxies and without them.
type roundTrips struct {
	Kafka       float64 `json:"kafka"`
	KafkaDirect float64 `json:"kafkaDirect"`
	MySQL       float64 `json:"mysql"`
	MySQLDirect float64 `json:"mysqlDirect"`
}

func (r roundTrips) String() string {
	return fmt.Sprintf("the proxies add %.2f ms to a round trip to Kafka, and %.2f ms to one to MySQL",
		r.Kafka-r.KafkaDirect, r.MySQL-r.MySQLDirect)
}

func defineDistance(flags *flag.FlagSet, distance *time.Duration) {
	flags.DurationVar(distance, "distance", 0,
		"round trip to Kafka for the contestants with TLS, as in 2ms; MySQL is then 1ms away")
}

// atDistance returns the name of a benchmark's table.
func atDistance(name string, distance time.Duration) string {
	if distance == 0 {
		return name
	}
	return fmt.Sprintf("%s-%v", name, distance)
}

// moveAway makes the contestants reach MySQL and Kafka's TLS listener through proxies, and measures the round trips.
// It does nothing without a distance.
func (s *servers) moveAway(b *broker, distance time.Duration) (err error) {
	if distance == 0 {
		return nil
	}
	if s.mysqlProxy, err = sandbox.NewProxy(s.MySQL); err != nil {
		return err
	}
	s.mysqlProxy.Distance(mysqlRoundTrip)
	for id := range s.Brokers {
		b.kafka.Broker(id + 1).ListenerProxy(distantListener).Distance(distance)
	}

	var r roundTrips
	if r.KafkaDirect, r.MySQLDirect, err = s.measureRoundTrips(); err != nil {
		return err
	}
	s.MySQL, s.TLSBroker = s.mysqlProxy.Addr(), b.kafka.ListenerAddrs(distantListener)[0]
	if r.Kafka, r.MySQL, err = s.measureRoundTrips(); err != nil {
		return err
	}
	s.roundTrips = &r
	say(r.String())
	return nil
}

// measureRoundTrips times ApiVersions requests and MySQL pings at the addresses that the contestants use.
func (s *servers) measureRoundTrips() (kafka, mysql float64, err error) {
	kafkaConn := sarama.NewBroker(s.TLSBroker)
	if err := kafkaConn.Open(withTLS(kafkaConfig())); err != nil {
		return 0, 0, err
	}
	defer kafkaConn.Close()
	db, err := s.openAt(s.MySQL)
	if err != nil {
		return 0, 0, err
	}
	defer db.Close()

	kafka, kafkaErr := medianMillis(func() error {
		_, err := kafkaConn.ApiVersions(&sarama.ApiVersionsRequest{})
		return err
	})
	mysql, mysqlErr := medianMillis(db.Ping)
	return kafka, mysql, errors.Join(kafkaErr, mysqlErr)
}

func medianMillis(request func() error) (float64, error) {
	took := make([]float64, 200)
	for i := range took {
		began := time.Now()
		if err := request(); err != nil {
			return 0, err
		}
		took[i] = float64(time.Since(began).Microseconds()) / 1000
	}
	return median(took), nil
}

// withTLS turns TLS on. The certificate of the benchmark's broker names no host, so it is not verified.
func withTLS(c *sarama.Config) *sarama.Config {
	c.Net.TLS.Enable, c.Net.TLS.Config = true, &tls.Config{InsecureSkipVerify: true}
	return c
}

// directWriter publishes each row right after its commit, which shows the lower limit of latency. It uses the same TLS
// listener as the contestants. Its producers take turns, so that no record waits for the response to another.
type directWriter []sarama.AsyncProducer

// newDirectWriter connects. The caller calls close, also after an error.
func (s *servers) newDirectWriter() (w directWriter, _ error) {
	const producers = 16
	c := withTLS(kafkaConfig())
	c.Producer.RequiredAcks = sarama.WaitForAll
	for range producers {
		p, err := sarama.NewAsyncProducer([]string{s.TLSBroker}, c)
		if err != nil {
			return w, err
		}
		w = append(w, p)
	}
	return w, nil
}

func (w directWriter) send(turn int, m *sarama.ProducerMessage) { w[turn%len(w)].Input() <- m }

func (w directWriter) close() {
	for _, p := range w {
		p.Close()
	}
}
