package sandbox

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// KafkaVersion is the version of the brokers that StartKafka starts by default.
const KafkaVersion = "4.4.0"

// kafkaVersions maps KafkaOptions.Version to a release.
var kafkaVersions = map[string]string{
	"": KafkaVersion, "4.4": KafkaVersion, "4.3": "4.3.1", "3.9": "3.9.1", "2.8": "2.8.2",
}

// quickJVM turns the optimizing compiler off, which shortens a start.
const quickJVM = "-XX:TieredStopAtLevel=1"

// The library that Kafka logs with.
const (
	logging        = "org.apache.logging.log4j"
	loggingVersion = "2.26.1"
)

const kafkaLogging = `status=warn
appender.console.type=Console
appender.console.name=C
appender.console.layout.type=PatternLayout
appender.console.layout.pattern=%d{ISO8601} %p %m (%c)%n%ex{2}
rootLogger.level=warn
rootLogger.appenderRef.c.ref=C
logger.start.name=kafka.server.KafkaRaftServer
logger.start.level=info
`

// oldKafkaLogging is kafkaLogging for log4j 1, which Kafka used before 4.0.
const oldKafkaLogging = `log4j.rootLogger=WARN,C
log4j.appender.C=org.apache.log4j.ConsoleAppender
log4j.appender.C.layout=org.apache.log4j.PatternLayout
log4j.appender.C.layout.ConversionPattern=%d{ISO8601} %p %m (%c)%n
log4j.logger.kafka.server.KafkaRaftServer=INFO
log4j.logger.kafka.server.KafkaServer=INFO
`

// kafkaStarted is in the last line that a broker logs while starting, under KRaft and with ZooKeeper.
const kafkaStarted = " started (kafka.server.Kafka"

// kafkaProgram is Kafka as fetched, and a Java to run it.
type kafkaProgram struct {
	version string
	java    string
	root    string // lib, log4j2.properties, data (a formatted folder to copy)
	archive string // class-data-sharing archive, "" without
}

func (k *kafkaProgram) usesZooKeeper() bool { return olderThan(k.version, "3") }

// fetch fills k.root.
func (k *kafkaProgram) fetch(ctx context.Context, say func(string)) error {
	say("fetching Kafka " + k.version + " with Maven (about 55 MB)")
	// A broker does not start without a logging library.
	file, config, artifacts := "log4j2.properties", kafkaLogging, []artifact{
		{group: "org.apache.kafka", id: "kafka_2.13", version: k.version},
		{group: "org.apache.kafka", id: "kafka-tools", version: k.version},
		{group: logging, id: "log4j-core", version: loggingVersion},
		{group: logging, id: "log4j-slf4j-impl", version: loggingVersion},
	}
	if olderThan(k.version, "4") {
		file, config = "log4j.properties", oldKafkaLogging
		artifacts = []artifact{artifacts[0], {group: "org.slf4j", id: "slf4j-reload4j", version: "1.7.36"}}
	}
	if err := fetchArtifacts(ctx, k.root, filepath.Join(k.root, "lib"), say, artifacts...); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(k.root, file), []byte(config), 0o644); err != nil || k.usesZooKeeper() {
		return err
	}
	return k.format(ctx, k.root, "data", nil)
}

// findKafka returns Kafka from the cache, fetched with Maven on first use.
func findKafka(ctx context.Context, series string, say func(string)) (*kafkaProgram, error) {
	version, ok := kafkaVersions[series]
	if !ok {
		return nil, fmt.Errorf("unknown Kafka version %q: use 4.4, 4.3, 3.9 or 2.8", series)
	}
	java, id, err := findJava(ctx, say)
	if err != nil {
		return nil, err
	}
	k := &kafkaProgram{version: version, java: java}
	key := "kafka-" + version + "-2"
	k.root, err = cached(ctx, key, say, func(dir string) error {
		return (&kafkaProgram{version: version, java: java, root: dir}).fetch(ctx, say)
	})
	if err != nil {
		return nil, err
	}
	shared, err := cached(ctx, key+"-classes-"+id, say, func(dir string) error {
		say("preparing Kafka's classes for faster starts")
		err := k.archiveClasses(ctx, filepath.Join(dir, "kafka.jsa"))
		if err != nil && ctx.Err() == nil {
			say("Kafka will start without them: " + err.Error())
			return nil
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("preparing Kafka's classes: %w", err)
	}
	if archive := filepath.Join(shared, "kafka.jsa"); exists(archive) {
		k.archive = archive
	}
	return k, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// command returns a run of a Java class of Kafka's.
func (k *kafkaProgram) command(flags []string, class string, args ...string) (*exec.Cmd, error) {
	// Named one by one: a class archive holds only for exactly the same class path.
	jars, err := filepath.Glob(filepath.Join(k.root, "lib", "*.jar"))
	if err != nil {
		return nil, err
	}
	all := []string{"-XX:+UseSerialGC", "-Dlog4j2.configurationFile=" + filepath.Join(k.root, "log4j2.properties")}
	if olderThan(k.version, "4") {
		all[1] = "-Dlog4j.configuration=file:" + filepath.Join(k.root, "log4j.properties")
	}
	all = append(append(all, flags...), "-cp", strings.Join(jars, ":"), class)
	return exec.Command(k.java, append(all, args...)...), nil
}

// format prepares a node's data folder dir/data with the storage tool, a run of Java.
func (k *kafkaProgram) format(ctx context.Context, dir, data string, formatArgs []string) error {
	config := filepath.Join(dir, "format.properties")
	node := nodeConfig{id: 1, data: filepath.Join(dir, data), client: "127.0.0.1:1", internal: "127.0.0.1:2",
		advertised: "127.0.0.1:1", controller: "127.0.0.1:3", voters: "1@127.0.0.1:3", nodes: 1}
	if err := os.WriteFile(config, []byte(node.properties(nil)), 0o644); err != nil {
		return err
	}
	cmd, err := k.command([]string{quickJVM}, "kafka.tools.StorageTool",
		append([]string{"format", "-t", "sandboxsandboxsandboxQ", "-c", config}, formatArgs...)...)
	if err != nil {
		return err
	}
	if _, err := runTool(ctx, cmd); err != nil {
		return fmt.Errorf("formatting Kafka's data folder: %w", err)
	}
	return os.Remove(config)
}

// archiveClasses starts a broker once and has the JVM write down its loaded classes on
// exit. Measured: it halves the time and the CPU of a start. A JVM that cannot do it
// leaves no archive, which is fine.
func (k *kafkaProgram) archiveClasses(ctx context.Context, archive string) error {
	cluster, err := newKafka(ctx, k, KafkaOptions{JVMFlags: []string{"-XX:ArchiveClassesAtExit=" + archive}})
	if err != nil {
		return err
	}
	defer cluster.Close()
	if err := cluster.Start(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return cluster.Stop(ctx)
}
