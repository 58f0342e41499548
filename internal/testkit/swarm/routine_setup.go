package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/sandbox"
)

// This file follows docs/run/checklist.md.

const (
	mainTable = "outbox_events"
	// rowRetention is short enough for rows to be deleted throughout an episode.
	rowRetention = 15 * time.Second
)

// These files are in the episode's folder.
const (
	caFile            = "ca.pem"
	certFile          = "server.pem"
	keyFile           = "server.key"
	mysqlPasswordFile = "mysql.password"
	kafkaPasswordFile = "kafka.password"
	spoolDir          = "spool"
)

func (e *episode) startServers() {
	e.prometheus = startPrometheus(e.ctx, &e.workspace)
	authority := sandbox.NewAuthority(e, e.newName("authority"))
	e.writeFile(caFile, get(os.ReadFile(authority.CAFile())))
	certificate := e.issueCertificate(authority)
	e.kafka = sandbox.RunKafka(e, sandbox.KafkaOptions{
		Authorizer: true,
		Properties: map[string]string{"log.cleaner.backoff.ms": "1000"},
		Listeners: map[string]sandbox.KafkaListener{
			relayListener: {Certificate: &certificate, Mechanisms: []string{"SCRAM-SHA-512"}},
		},
	})

	o := sandbox.Flavor(e.plan.setup["flavor"]).Options()
	o.Certificate = &sandbox.Certificate{CertFile: e.path(certFile), KeyFile: e.path(keyFile)}
	o.ClientCA = e.path(caFile)
	e.primary = sandbox.RunMySQL(e, o)
	if slices.Contains(e.plan.steps, "switch-over") {
		e.replica = sandbox.RunMySQL(e, o)
		must(e.replica.Follow(e.ctx, e.primary))
	}
	e.exec("CREATE DATABASE app", "CREATE TABLE app.orders (id INT PRIMARY KEY, version INT NOT NULL)")
	e.application = &application{ctx: e.ctx, uuids: e.plan.is("shape", "uuid"), aggregates: []string{"order"}}
	e.application.transient = e.plan.hasTransientTables()
	e.application.db = e.primary.DB(e, "app")
}

// issueCertificate makes the servers' certificate, and puts it where MySQL reads it.
func (e *episode) issueCertificate(authority *sandbox.Authority) sandbox.Certificate {
	certificate := authority.Issue(sandbox.CertificateOptions{Name: "server"})
	e.writeFile(certFile, get(os.ReadFile(certificate.CertFile)))
	e.writeFile(keyFile, get(os.ReadFile(certificate.KeyFile)))
	return certificate
}

func (e *episode) mysqlServers() []*sandbox.MySQL {
	if e.replica == nil {
		return []*sandbox.MySQL{e.primary}
	}
	return []*sandbox.MySQL{e.primary, e.replica}
}

// exec runs statements in one session on the primary, and waits until they are replicated.
func (e *episode) exec(statements ...string) {
	session := get(e.primary.Open(""))
	defer session.Close()
	session.SetMaxOpenConns(1)
	for _, statement := range statements {
		err := retryDeadlocks(func() error {
			_, err := session.ExecContext(e.ctx, statement)
			return err
		})
		if err != nil {
			e.Fatalf("%s: %v", statement, err)
		}
	}
	e.awaitReplica()
}

func (e *episode) awaitReplica() {
	if e.replica != nil {
		must(e.replica.CatchUp(e.ctx, e.primary))
	}
}

// configure adds the checklist's settings to what init prints.
func (e *episode) configure() {
	if e.plan.is("install", "release") {
		e.install(e.binaries.release)
	} else {
		e.install(e.binaries.current)
	}
	e.config = e.createOutbox(mainTable)
	e.rules = []section{e.productionRule(e.config)}
	if e.plan.hasTransientTables() { // so that every action meets such a table
		e.rules = append(e.rules, e.otherRule(e.newName("outbox")))
	}
	tls := section{"mode": "verify-identity", "ca": e.path(caFile)}

	source := e.config["source"].(section)
	delete(source, "password")
	source["user"] = relayUser
	source["password_file"] = e.path(mysqlPasswordFile)
	source["tls"] = tls
	if e.replica != nil {
		source["address"] = []string{e.primary.Addr(), e.replica.Addr()}
		source["read_from"] = "primary"
	}
	kafka := e.config["kafka"].(section)
	kafka["tls"] = tls
	kafka["sasl"] = section{"mechanism": "scram-sha-512", "user": relayUser, "password_file": e.path(kafkaPasswordFile)}
	e.config["checkpoint"] = section{"store": e.plan.setup["store"]}
	e.config["audit"] = section{"enabled": true, "delay": (time.Minute / timeScale).String()}
	e.config["limits"] = section{"spool_dir": e.path(spoolDir)}
	e.config["http"] = section{"address": "127.0.0.1:0"}

	must(os.Mkdir(e.path(spoolDir), 0o700))
	e.writeFile(mysqlPasswordFile, []byte(e.newName("secret")))
	e.setKafkaPassword()
}

func (e *episode) setKafkaPassword() {
	password := e.newName("secret")
	must(e.kafka.SetUser(e.ctx, relayUser, password))
	e.writeFile(kafkaPasswordFile, []byte(password))
}

// createOutbox creates the recommended table with the plan's kind of key, and returns what init prints for it.
func (e *episode) createOutbox(table string) (config section) {
	table = "app." + table
	e.exec(e.output("schema --table " + table))
	if e.plan.is("shape", "uuid") {
		index := "ADD KEY (created_at), ADD KEY (status, created_at)"
		if e.plan.is("mode", "poll") { // the manual asks for this column, so that the audit covers the table
			index = "ADD seq BIGINT UNSIGNED AUTO_INCREMENT UNIQUE, ADD KEY (status, seq)"
		}
		e.exec("ALTER TABLE "+table+" MODIFY id CHAR(36) NOT NULL", "ALTER TABLE "+table+" "+index)
	}
	printed := e.output(fmt.Sprintf("init %s --mysql mysql://root@%s --brokers %s --set source.mode=%s",
		table, e.primary.Addr(), e.kafka.ListenerAddrs(relayListener)[0], e.plan.setup["mode"]))
	must(yaml.Unmarshal([]byte(printed), &config))
	return config
}

// productionRule returns the rule that init has printed, with the checklist's cleanup or with marks.
func (e *episode) productionRule(printed section) section {
	rule := printed["tables"].([]any)[0].(section)
	if e.plan.delays() {
		rule["after_publish"] = checklist.AfterPublish(rowRetention)
		return rule
	}

	after, ok := rule["after_publish"].(section)
	if !ok {
		after = section{}
	}
	after["action"] = "mark"
	after["retention"] = rowRetention.String()
	rule["after_publish"] = after
	return rule
}

// otherRule creates a table beside mainTable, and returns its rule.
func (e *episode) otherRule(table string) section {
	rule := e.productionRule(e.createOutbox(table))
	if e.plan.hasTransientTables() {
		delete(rule, "after_publish")
	}
	if e.plan.is("mode", "binlog") {
		rule["from"] = "snapshot"
	}
	return rule
}

func (e *episode) writeConfig() {
	e.config["tables"] = e.rules
	e.writeFile("outbox-relay.yaml", get(yaml.Marshal(e.config)))
	e.Logf("rules: %s", get(json.Marshal(e.rules)))
}

// prepare writes the configuration, creates its topics and privileges, and runs check.
func (e *episode) prepare() {
	e.writeConfig()
	e.createTopics(e.application.aggregates...)
	e.grantMySQL()
	e.grantKafka()
	e.check()
}

func topicOf(rule section, aggregate string) string {
	template, ok := rule["topic"].(string)
	if !ok {
		template = "outbox.event.{aggregate_type}"
	}
	prefix, _, _ := strings.Cut(template, "{aggregate_type")
	return prefix + aggregate
}

// createTopics creates the missing topics of these aggregate types.
func (e *episode) createTopics(aggregates ...string) {
	for _, rule := range e.rules {
		for _, aggregate := range aggregates {
			topic := topicOf(rule, aggregate)
			if !slices.Contains(e.consumer.topics, topic) {
				must(e.kafka.CreateTopic(e.ctx, topic, 2, 1, nil))
				e.consumer.topics = append(e.consumer.topics, topic)
			}
		}
	}
}

func (e *episode) grantMySQL() {
	password := string(get(os.ReadFile(e.path(mysqlPasswordFile))))
	var statements []string
	for line := range strings.Lines(e.output("config grants --mysql")) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "--") {
			statements = append(statements, strings.ReplaceAll(line, "<password>", password))
		}
	}
	e.exec(statements...)
}

func (e *episode) grantKafka() {
	var grants struct {
		Kafka []struct {
			Resource, Name string
			Prefixed       bool
			Operations     []string
		}
	}
	must(json.Unmarshal([]byte(e.output("config grants --json")), &grants))
	var missing []sandbox.ACL
	for _, g := range grants.Kafka {
		for _, operation := range g.Operations {
			acl := sandbox.ACL{User: relayUser, Resource: g.Resource, Name: g.Name, Prefixed: g.Prefixed}
			must(acl.Operation.UnmarshalText([]byte(operation)))
			if !slices.Contains(e.granted, acl) {
				missing = append(missing, acl)
			}
		}
	}
	if len(missing) > 0 {
		must(e.kafka.Grant(missing...))
		e.granted = append(e.granted, missing...)
	}
}

// goLive starts the instances, the alerts and the application.
func (e *episode) goLive(instances int) {
	e.prepare()
	for range instances {
		e.startInstance()
	}
	for _, rule := range e.rules {
		e.application.tables = append(e.application.tables, strings.TrimPrefix(rule["table"].(string), "app."))
	}
	e.Cleanup(repeat(writePause, e.application.tick))
	e.await("the first scrape", func() string {
		return unless(len(e.prometheus.query("outbox_relay_ready")) == instances, "an instance is not scraped")
	})
	e.prometheus.loadAlerts()
	e.awaitQuiet()
}
