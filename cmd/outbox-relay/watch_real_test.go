//tier:slow

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/sandbox"
)

var watchRows = flag.Int("watch-rows", 6000, "the rows of each run of watch beside a real relay")

// otherRelay starts a relay. kill ends it without warning.
type otherRelay func() (kill func())

func TestWatchBesideARealDebezium(t *testing.T) {
	for name, c := range map[string]struct {
		field    string
		settings []string
	}{
		"header": {"header:id", []string{"transforms=outbox"}},
		"envelope": {"value:$.eventId", []string{
			"transforms=outbox,drop", "transforms.outbox.table.fields.additional.placement=id:envelope:eventId",
			"transforms.drop.type=org.apache.kafka.connect.transforms.DropHeaders", "transforms.drop.headers=id",
			"value.converter=org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable=false",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			const columns = "id CHAR(36) PRIMARY KEY DEFAULT (UUID()), aggregate_type VARCHAR(64) DEFAULT 'order', " +
				"aggregate_id VARCHAR(64), payload JSON"
			s := newWatchSite(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t), columns)
			s.checkUnderLoad(s.debezium(c.settings), c.field)
		})
	}
}

func TestWatchBesideARealWorker(t *testing.T) {
	for name, c := range map[string]struct{ columns, pending, finish string }{
		"marks":   {watchedColumns + watchedStatus, "status = 'NEW'", "UPDATE %s SET status = 'SENT'"},
		"deletes": {watchedColumns, "TRUE", "DELETE FROM %s"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newWatchSite(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t), c.columns)
			s.checkUnderLoad(s.worker(c.pending, fmt.Sprintf(c.finish, s.table)), "header:id")
		})
	}
}

func (s *watchSite) debezium(settings []string) otherRelay {
	const text = "org.apache.kafka.connect.storage.StringConverter"
	s.sql("CREATE USER dbz IDENTIFIED BY 'dbz'", "GRANT ALL ON *.* TO dbz")
	host, port, _ := strings.Cut(s.m.Addr(), ":")
	properties := func(name string, lines ...string) string { return s.write(name, strings.Join(lines, "\n")) }
	worker := properties("worker", "bootstrap.servers="+s.k.Addrs()[0], "key.converter="+text, "value.converter="+text,
		"offset.storage.file.filename="+s.dir+"/offsets", "offset.flush.interval.ms=2000", "listeners=http://127.0.0.1:0",
		"plugin.discovery=service_load")
	connector := properties("connector", append(settings, "name=shop", "topic.prefix=shop", "database.server.id=704",
		"connector.class=io.debezium.connector.mysql.MySqlConnector", "include.schema.changes=false",
		"database.hostname="+host, "database.port="+port, "database.user=dbz", "database.password=dbz",
		"driver.connectionTimeZone=UTC", "table.include.list="+s.table,
		"schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory",
		"schema.history.internal.file.filename="+s.dir+"/history",
		"transforms.outbox.type=io.debezium.transforms.outbox.EventRouter",
		"transforms.outbox.route.by.field=aggregate_type", "transforms.outbox.table.field.event.key=aggregate_id",
		"transforms.outbox.route.topic.replacement="+s.topic)...)
	return func() func() {
		cmd, err := sandbox.ConnectCommand(s.t.Context(), func(line string) { s.t.Log(line) }, worker, connector)
		sandbox.Require(s.t, err)
		var log sandbox.Buffer
		cmd.Env = append(cmd.Environ(), "_JAVA_OPTIONS=-XX:TieredStopAtLevel=1")
		cmd.Stdout, cmd.Stderr = &log, &log
		s.t.Cleanup(func() {
			if text := log.String(); s.t.Failed() {
				s.t.Log(text[max(len(text)-3000, 0):])
			}
		})
		connect := sandbox.RunProcess(s.t, cmd)
		return func() { connect.Kill() }
	}
}

// worker is the textbook one. Its kill comes between sending a batch and finishing its rows.
func (s *watchSite) worker(pending, finish string) otherRelay {
	db := s.m.DB(s.t, "")
	batch := func() (ids []string, _ error) {
		rows, err := db.Query("SELECT id, aggregate_id, payload FROM " + s.table + " WHERE " + pending +
			" ORDER BY id LIMIT 500")
		if err != nil {
			return nil, err
		}
		defer rows.Close()
		var messages []*sarama.ProducerMessage
		for rows.Next() {
			var id, key, payload string
			if err := rows.Scan(&id, &key, &payload); err != nil {
				return nil, err
			}
			ids, messages = append(ids, id), append(messages, s.message(id, key, payload))
		}
		if err := rows.Err(); err != nil {
			return nil, err
		}
		return ids, s.producer.SendMessages(messages)
	}
	return func() func() {
		ctx, cancel := context.WithCancel(s.t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			for {
				ids, err := batch()
				if ctx.Err() != nil {
					return
				}
				if err == nil && len(ids) > 0 {
					_, err = db.Exec(finish + " WHERE id IN (" + strings.Join(ids, ",") + ")")
				}
				if err != nil || len(ids) == 0 {
					_ = backoff.Sleep(ctx, 50*time.Millisecond)
				}
			}
		})
		kill := func() { cancel(); running.Wait() }
		s.t.Cleanup(kill)
		return kill
	}
}

// load commits rows from two writers, each with its own keys, and rolls others back.
func (s *watchSite) load(rows int) error {
	const writers, batch = 2, 50
	var group errgroup.Group
	for writer := range writers {
		var statements []string
		for n := 0; n < rows/writers; n += batch {
			var values []string
			for i := n; i < min(n+batch, rows/writers); i++ {
				values = append(values, fmt.Sprintf(`('order-%d-%d', JSON_OBJECT('total', RAND()))`, writer, i%200))
			}
			insert := "INSERT INTO " + s.table + " (aggregate_id, payload) VALUES " + strings.Join(values, ",")
			statements = append(statements, insert)
			if n%(20*batch) == 0 {
				statements = append(statements, "BEGIN", insert, "ROLLBACK")
			}
		}
		group.Go(func() error { return s.m.Exec(s.t.Context(), statements...) })
	}
	return group.Wait()
}

// records returns those of the topic, by partition and offset.
func (s *watchSite) records() (all []*sarama.ConsumerMessage) {
	ctx := s.t.Context()
	cluster, err := kafkaread.Connect(ctx, s.k.Addrs(), conn.Options{ClientID: "test"})
	sandbox.Require(s.t, err)
	defer cluster.Close()
	ends, err := cluster.Offsets(ctx, s.topic, 3, sarama.OffsetNewest)
	sandbox.Require(s.t, err)
	for partition, end := range ends {
		sandbox.Require(s.t, cluster.Read(ctx, s.topic, int32(partition), 0, end, func(m *sarama.ConsumerMessage) error {
			all = append(all, m)
			return nil
		}))
	}
	return all
}

func recordID(m *sarama.ConsumerMessage) string {
	if _, rest, found := strings.Cut(string(m.Value), `"eventId":"`); found {
		return rest[:36]
	}
	return string(m.Headers[slices.IndexFunc(m.Headers, func(h *sarama.RecordHeader) bool {
		return string(h.Key) == "id"
	})].Value)
}

// awaitEvents waits until the topic has that many events. It returns the records, and how many each event has.
func (s *watchSite) awaitEvents(n int) (records []*sarama.ConsumerMessage, copies map[string]int) {
	sandbox.Eventually(s.t, fmt.Sprint(n, " events are published"), func() bool {
		records, copies = s.records(), map[string]int{}
		for _, m := range records {
			copies[recordID(m)]++
		}
		return len(copies) >= n || backoff.Sleep(s.t.Context(), time.Second) != nil
	})
	return records, copies
}

// checkUnderLoad follows a relay through two kills and a restart of MySQL. Then it damages a copy of the topic.
func (s *watchSite) checkUnderLoad(start otherRelay, idField string) {
	t, sixth := s.t, *watchRows/12*2
	total := *watchRows - 6*sixth + 2
	kill := start()
	sandbox.Require(t, s.load(total)) // at most one row of each key, so a snapshot cannot reorder them
	s.awaitEvents(total)
	follower := s.start(s.command(s.replica, "--follow", "--json", "--late", "10s", "--listen", s.http)...)
	follower.await(&follower.out, "\n")
	for restart := range 2 {
		sandbox.Require(t, s.load(sixth))
		s.awaitEvents(total + sixth)
		loaded := make(chan error)
		go func() { loaded <- s.load(sixth) }()
		s.awaitEvents(total + sixth + 1)
		kill()
		sandbox.Require(t, <-loaded)
		if restart == 0 {
			sandbox.Require(t, s.m.Restart(t.Context()))
		}
		sandbox.Require(t, s.load(sixth))
		total += 3 * sixth
		s.awaitRound(follower, func(r *watchResult) bool { return r.Counts.Waiting > 0 })
		kill = start()
	}
	records, copies := s.awaitEvents(total)
	var repeated []string
	for id, n := range copies {
		if n > 1 {
			repeated = append(repeated, id)
		}
	}
	followed := s.awaitRound(follower, func(r *watchResult) bool { return r.Counts.Delivered == int64(total) })
	follower.stop()
	for line := range strings.Lines(follower.out.String()) {
		if c := parseWatch(t, line).Counts; c.Missing+c.Reordered+c.Unknown > 0 {
			t.Errorf("a false report: %.2000s", line)
		}
	}
	r := s.want(0, s.replica, findings{watch.Repeated: repeated})
	if r.ID.Record != idField || r.Counts.Rows != int64(total) || followed.Counts.Repeated != r.Counts.Repeated {
		t.Errorf("id %v, %+v, but --follow had %+v", r.ID, r.Counts, followed.Counts)
	}
	t.Logf("--follow: %+v; afterwards: %+v, delay %+v", followed.Counts, r.Counts, *r.Delay)
	kill()

	want := s.damage(records, copies)
	want[watch.Repeated] = append(want[watch.Repeated], repeated...)
	t.Logf("with 20 losses, repeats and swaps: %+v", s.want(1, s.replica, want).Counts)
	if query(t, s.m, "SELECT COUNT(*) FROM "+s.table) == fmt.Sprint(total) {
		delete(want, watch.Reordered)
		t.Logf("with SELECT alone: %+v", s.want(1, s.reader, want).Counts)
	}
}

// awaitRound waits until the last report of watch --follow fits.
func (s *watchSite) awaitRound(follower *child, fits func(*watchResult) bool) (r *watchResult) {
	sandbox.Eventually(s.t, "a report of watch --follow", func() bool {
		if !follower.Running() {
			s.t.Fatal(follower.err.String())
		}
		lines := strings.Split(follower.out.String(), "\n")
		head, _, _ := strings.Cut(lines[len(lines)-2], `,"findings":`)
		r = parseWatch(s.t, head+"}")
		return fits(r)
	})
	return r
}

// damage continues with a copy of the topic that has 20 losses, 20 repeats and 20 swaps, each of another key.
func (s *watchSite) damage(records []*sarama.ConsumerMessage, copies map[string]int) findings {
	const each = 20
	random, want, damaged := rand.New(rand.NewPCG(1, 2)), findings{}, map[string]bool{}
	for len(want[watch.Reordered]) < each {
		i := random.IntN(len(records))
		m := records[i]
		if m == nil || damaged[string(m.Key)] || copies[recordID(m)] > 1 {
			continue
		}
		next := i + 1 + slices.IndexFunc(records[i+1:], func(other *sarama.ConsumerMessage) bool {
			return other != nil && string(other.Key) == string(m.Key)
		})
		if next == i || copies[recordID(records[next])] > 1 || m.Offset == 0 {
			continue
		}
		damaged[string(m.Key)] = true
		kind := watch.Reordered
		switch {
		case len(want[watch.Missing]) < each:
			kind, records[i] = watch.Missing, nil
		case len(want[watch.Repeated]) < each:
			kind, records = watch.Repeated, append(records, m)
		default:
			records[i], records[next] = records[next], m
		}
		want[kind] = append(want[kind], recordID(m))
	}
	s.topic = s.k.NewTopic(s.t, 3, nil)
	var messages []*sarama.ProducerMessage
	for _, m := range records {
		if m == nil {
			continue
		}
		copied := s.message(nil, string(m.Key), string(m.Value))
		copied.Timestamp = m.Timestamp
		for _, h := range m.Headers {
			copied.Headers = append(copied.Headers, *h)
		}
		messages = append(messages, copied)
	}
	s.send(messages...)
	return want
}

func TestWatchDoesNotCallCompactedRowsMissing(t *testing.T) {
	s := sharedWatchSite(t, watchedColumns)
	s.topic = s.k.NewTopic(t, 3, map[string]string{
		"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0.01",
	})
	s.insert(idsBetween(1, 20)...)
	s.publish(idsBetween(1, 20)...)
	sandbox.Eventually(t, "the topic is compacted", func() bool {
		s.publish(idsBetween(16, 20)...) // closes the segments
		time.Sleep(time.Second)
		return !slices.ContainsFunc(s.records(), func(m *sarama.ConsumerMessage) bool { return recordID(m) == "1" })
	})
	r := s.finish(s.start(s.command(s.replica, "--json")...), 6)
	if !slices.Contains(r.ids(watch.Unknown), "1") {
		t.Errorf("%+v", r)
	}
}

func TestWatchGrowsLinearly(t *testing.T) {
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	t.Run("by id", func(t *testing.T) { measureWatch(t, m, false) })
	t.Run("by content", func(t *testing.T) { measureWatch(t, m, true) })
}

func measureWatch(t *testing.T, m *sandbox.MySQL, byContent bool) {
	measure := func(rows int) time.Duration {
		s := newWatchSite(t, m, sandbox.SharedKafka(t), watchedColumns)
		s.withoutIDs = byContent
		for first := 1; first <= rows; first += 2000 {
			s.insert(idsBetween(first, min(first+1999, rows))...)
			s.publish(idsBetween(first, min(first+1999, rows), 7)...)
		}
		began := time.Now()
		c, peak := s.start(s.command(s.replica, "--json")...), 0
		for c.Running() {
			if n, err := sandbox.PeakMemory(c.Cmd.Process.Pid); err == nil {
				peak = n
			}
			time.Sleep(20 * time.Millisecond)
		}
		elapsed := time.Since(began)
		r := s.finish(c, 1)
		if s.compare(r, findings{watch.Missing: {"7"}}); r.ByContent != byContent {
			t.Errorf("the rows were matched by %v", r.ID)
		}
		cpu := c.Cmd.ProcessState.UserTime() + c.Cmd.ProcessState.SystemTime()
		t.Logf("%d rows: %s, %s of CPU, %d MiB", rows, elapsed, cpu, peak>>20)
		if peak > 128<<20 {
			t.Errorf("%d rows take %d MiB", rows, peak>>20)
		}
		return cpu
	}
	if few, many := measure(*watchRows), measure(10**watchRows); many > 12*few {
		t.Errorf("ten times the rows take %.1f times the CPU", many.Seconds()/few.Seconds())
	}
}

// The user of Kafka may only Describe and Read the topic, and that of MySQL only read.
func TestWatchAndTraceWithTheLeastPrivileges(t *testing.T) {
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	ca := sandbox.NewAuthority(t, "ours")
	certificate := ca.Issue(sandbox.CertificateOptions{Name: "server"})
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Certificate: &certificate, Mechanisms: []string{"SCRAM-SHA-512"}},
	}})
	s := newWatchSite(t, m, k, watchedColumns)
	sandbox.Require(t, k.SetUser(t.Context(), "reader", "secret"))
	allow := func(resource, name string, operation sarama.AclOperation) {
		sandbox.Require(t, k.Grant(sandbox.ACL{User: "reader", Resource: resource, Name: name, Operation: operation}))
	}
	allow("topic", s.topic, sarama.AclOperationDescribe)
	allow("topic", s.topic, sarama.AclOperationRead)
	s.insert(idsBetween(1, 20)...)
	s.publish(idsBetween(1, 20, 7)...)
	t.Setenv("OUTBOX_RELAY__KAFKA__SASL__PASSWORD", "secret")
	login := []string{
		"--set", "kafka.brokers=" + k.ListenerAddrs("LOGIN")[0], "--set", "kafka.tls.mode=verify-identity",
		"--set", "kafka.tls.ca=" + ca.CAFile(), "--set", "kafka.sasl.mechanism=scram-sha-512",
		"--set", "kafka.sasl.user=reader",
	}
	s.sql("SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = ON")
	r := s.want(1, s.reader, findings{watch.Missing: {"7"}}, login...)
	holds(t, fmt.Sprint(r.Notes), []string{"order and deleted rows were not checked"})
	s.want(1, s.replica, findings{watch.Missing: {"7"}}, login...)
	const statements = "FROM mysql.general_log WHERE command_type = 'Query' AND user_host NOT LIKE 'root%'"
	const reads = `^((EXPLAIN FORMAT=TRADITIONAL |[(])?SELECT|SHOW|` +
		`(/[*]![0-9]+ )?SET (SESSION|@|NAMES|character_set)|START TRANSACTION READ ONLY|COMMIT|XA RECOVER)`
	t.Log(query(t, m, "SELECT COUNT(*) "+statements), "statements")
	if others := query(t, m, "SELECT IFNULL(GROUP_CONCAT(DISTINCT LEFT(argument, 80)), '') "+statements+
		" AND (CONVERT(argument USING utf8mb4) NOT RLIKE '"+reads+"' OR argument LIKE '%GET_LOCK%')"); others != "" {
		t.Errorf("statements that do more than read: %s", others)
	}
	admin, err := k.Admin()
	sandbox.Require(t, err)
	defer admin.Close()
	groups, err := admin.ListConsumerGroups()
	sandbox.Require(t, err)
	topics, err := admin.ListTopics()
	sandbox.Require(t, err)
	if _, created := topics["__consumer_offsets"]; len(groups) > 0 || created {
		t.Errorf("the broker has the groups %v and the topics %v", groups, topics)
	}

	// trace lists both groups, but may describe only one.
	allow("topic", s.topic, sarama.AclOperationDescribeConfigs)
	allow("cluster", "kafka-cluster", sarama.AclOperationDescribe)
	allow("group", "shown", sarama.AclOperationDescribe)
	allow("topic", s.topic, sarama.AclOperationWrite)
	for _, group := range []string{"shown", "hidden"} {
		consumer, err := kgo.NewClient(kgo.SeedBrokers(k.Addrs()...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(s.topic))
		sandbox.Require(t, err)
		sandbox.Require(t, consumer.PollFetches(t.Context()).Err())
		defer consumer.Close()
	}
	s.write("outbox-relay.yaml", fmt.Sprintf("source: {address: %q, user: relay, password: relay, start: snapshot}\n"+
		"http: {address: %q}\ntables: [{table: %s, preset: none, topic: %s, key: '{aggregate_id}', value: '{payload}'}]\n",
		m.Addr(), s.http, s.table, s.topic))
	s.exits(0, append(login, "run", "--until-caught-up")...)
	out := s.exits(0, append(login, "trace", "1")...)
	wantCount(t, out, "\ngroup   shown ", 1)
	wantCount(t, out, "hidden", 0)
	for _, acl := range s.aclsOf(login) {
		allow(acl.Resource, acl.Name, acl.Operation)
	}
	wantCount(t, s.exits(0, append(login, "trace", "1")...), "\ngroup   hidden ", 1)
}
