package sandbox

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// Tool returns the path of a script that runs the real mysql, mysqldump or pt-table-checksum as root on this server.
// Its arguments come last, so they can name another user. The script has the tool's name and a folder of its own,
// which a test can put on PATH. A tool that is not available is handled as by Require.
func (m *MySQL) Tool(tb TB, name string) string {
	tb.Helper()
	find := MySQLClient
	if strings.HasPrefix(name, "pt-") {
		find = perconaTool
	}
	argv, err := find(context.Background(), name)
	Require(tb, err)
	host, port, err := net.SplitHostPort(m.Addr())
	Require(tb, err)
	argv = append(argv, "--host="+host, "--port="+port, "--user="+m.root.User)
	if m.root.Passwd != "" {
		argv = append(argv, "--password="+m.root.Passwd)
	}
	return script(tb, name, argv)
}

// MySQLClient returns the command line of an installed client program, or of the one in the distribution's packages.
func MySQLClient(ctx context.Context, name string) ([]string, error) {
	if serversOff() {
		return nil, ErrServersOff
	}
	if path, err := exec.LookPath(name); err == nil {
		if out, err := runTool(ctx, exec.Command(path, "--version")); err == nil && !strings.Contains(out, "MariaDB") {
			return []string{path, "--no-defaults"}, nil
		}
	}
	root, err := mysqlPackages(ctx, sayOnStderr)
	if err != nil {
		return nil, err
	}
	argv, err := throughLoader(root, "usr/bin/"+name)
	return append(argv, "--no-defaults"), err
}

// perconaTool returns the command line of a Percona Toolkit program, unpacked in the cache with a Perl of its own.
func perconaTool(ctx context.Context, name string) ([]string, error) {
	root, err := cached(ctx, "percona-toolkit-1", sayOnStderr, func(dir string) error {
		sayOnStderr("fetching Percona Toolkit with apt-get (about 25 MB)")
		return unpackPackages(ctx, dir, mysqlRelease, []string{"percona-toolkit"})
	})
	if err != nil {
		return nil, err
	}
	perl, err := throughLoader(root, "usr/bin/perl")
	if err != nil {
		return nil, err
	}
	modules := glob(root, "usr/lib/*/perl-base", "usr/lib/*/perl/5*", "usr/lib/*/perl5/5*", "usr/share/perl/5*",
		"usr/share/perl5")
	env := []string{"env", "LC_ALL=C", "PERL5LIB=" + strings.Join(modules, ":"),
		"MARIADB_PLUGIN_DIR=" + strings.Join(glob(root, "usr/lib/*/libmariadb3/plugin"), "")}
	// By default the tools contact Percona and every host that looks like a replica.
	tool := []string{filepath.Join(root, "usr/bin", name), "--no-version-check", "--recursion-method=none"}
	return slices.Concat(env, perl, tool), nil
}

var kafkaTools = map[string]string{
	"kafka-acls":             "org.apache.kafka.tools.AclCommand",
	"kafka-configs":          "org.apache.kafka.tools.ConfigCommand",
	"kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
	"kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
	"kafka-consumer-groups":  "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
	"kafka-topics":           "org.apache.kafka.tools.TopicCommand",
}

// KafkaTool is MySQL.Tool for the command-line tools of KafkaVersion, such as kafka-topics.sh; the suffix is optional.
// The caller passes --bootstrap-server.
func KafkaTool(tb TB, name string) string {
	tb.Helper()
	NeedServers(tb)
	class, ok := kafkaTools[strings.TrimSuffix(name, ".sh")]
	if !ok {
		tb.Fatalf("sandbox: unknown Kafka tool %q", name)
	}
	program, err := findKafka(context.Background(), "", sayOnStderr)
	Require(tb, err)
	cmd, err := program.command([]string{quickJVM}, class)
	Require(tb, err)
	// Without a configuration log4j prints only errors, which keeps warnings out of the tool's output.
	argv := slices.DeleteFunc(cmd.Args, func(arg string) bool { return strings.HasPrefix(arg, "-Dlog4j") })
	return script(tb, name, argv)
}

// script is WriteScript in a new folder, which is removed when the test ends.
func script(tb TB, name string, argv []string) string {
	tb.Helper()
	dir, err := newFolder("tool")
	Require(tb, err)
	tb.Cleanup(func() { _ = removeFolder(dir) })
	path := filepath.Join(dir, name)
	Require(tb, WriteScript(path, argv))
	return path
}

// WriteScript writes an executable that runs argv followed by its own arguments.
func WriteScript(path string, argv []string) error {
	words := make([]string, len(argv))
	for i, arg := range argv {
		words[i] = quote.Shell(arg)
	}
	// A child writes the file. Were it open here while a parallel test forks, running it could fail with ETXTBSY.
	write := exec.Command("/bin/sh", "-c", `cat >"$0" && chmod 700 "$0"`, path)
	write.Stdin = strings.NewReader("#!/bin/sh\nexec " + strings.Join(words, " ") + " \"$@\"\n")
	return write.Run()
}

// glob returns the paths below root that match the patterns, in the patterns' order.
func glob(root string, patterns ...string) []string {
	var paths []string
	for _, pattern := range patterns {
		found, _ := filepath.Glob(filepath.Join(root, pattern)) // the patterns are constants
		paths = append(paths, found...)
	}
	return paths
}
