package main

import (
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// This file puts a long link between MySQL and Kafka. Each contestant runs on one side of the link. The load always
// stays near MySQL, and the consumer near Kafka.

// shortRoundTrip is the distance from a contestant to the server on its own side of the link.
const shortRoundTrip = time.Millisecond

// besideKafka ends the name of a contestant that runs on Kafka's side of the link. All others run on MySQL's side.
const besideKafka = "-beside-kafka"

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
		"round trip to Kafka for the contestants with TLS, as in 2ms; MySQL is then 1ms away. "+
			"For a contestant whose name ends in "+besideKafka+", MySQL has this distance and Kafka is 1ms away")
}

// atDistance returns the name of a benchmark's table.
func atDistance(name string, distance time.Duration) string {
	if distance == 0 {
		return name
	}
	return fmt.Sprintf("%s-%v", name, distance)
}

// onBothSides returns a list of contestants, with commas between them, that has each of the names on both sides.
func onBothSides(names ...string) string {
	return strings.Join(names, ",") + "," + strings.Join(names, besideKafka+",") + besideKafka
}

// link is the network between MySQL and Kafka, which the contestants reach through proxies.
type link struct {
	roundTrip time.Duration
	mysql     *sandbox.Proxy
	brokers   []*sandbox.Proxy

	fromMySQLSide, fromKafkaSide *roundTrips // as measured
}

// place puts the contestant of that name on its side of the link. It does nothing if there is no link.
func (l *link) place(contestant string) {
	if l == nil {
		return
	}

	toMySQL, toKafka := shortRoundTrip, l.roundTrip
	if strings.HasSuffix(contestant, besideKafka) {
		toMySQL, toKafka = toKafka, toMySQL
	}
	l.mysql.Distance(toMySQL)
	for _, broker := range l.brokers {
		broker.Distance(toKafka)
	}
}

// describe adds the link to the name and the figures of a table. It does nothing if there is no link.
func (l *link) describe(t *table) {
	if l != nil {
		t.Name, t.RoundTrips, t.RoundTripsBesideKafka = atDistance(t.Name, l.roundTrip), l.fromMySQLSide, l.fromKafkaSide
	}
}

// moveAway makes the contestants reach MySQL and Kafka's TLS listener through proxies, and measures the round trips
// from both sides of the link. It does nothing without a distance.
func (s *servers) moveAway(b *broker, distance time.Duration) error {
	if distance == 0 {
		return nil
	}

	var direct roundTrips
	var err error
	if direct.KafkaDirect, direct.MySQLDirect, err = s.measureRoundTrips(); err != nil {
		return err
	}

	proxy, err := sandbox.NewProxy(s.MySQL)
	if err != nil {
		return err
	}
	s.link = &link{roundTrip: distance, mysql: proxy}
	for id := range s.Brokers {
		s.link.brokers = append(s.link.brokers, b.kafka.Broker(id+1).ListenerProxy(distantListener))
	}
	s.MySQL, s.TLSBroker = proxy.Addr(), b.kafka.ListenerAddrs(distantListener)[0]

	measureFrom := func(side string) (_ *roundTrips, err error) {
		s.link.place(side)
		r := direct
		r.Kafka, r.MySQL, err = s.measureRoundTrips()
		say(r.String())
		return &r, err
	}
	if s.link.fromKafkaSide, err = measureFrom(besideKafka); err != nil {
		return err
	}
	s.link.fromMySQLSide, err = measureFrom("")
	return err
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
