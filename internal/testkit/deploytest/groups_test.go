package deploytest

import (
	"maps"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const groupsExample = "--values=" + deploy + "helm/examples/groups.yaml"

func TestTheChartRefusesUnsafeGroups(t *testing.T) {
	t.Parallel()
	longName := "groups." + strings.Repeat("c", 51)
	for _, c := range []struct{ set, want string }{
		{"groups.a={shard1}", "shard2 is in no group"},
		{"groups.d={shard1}", "shard1 is in groups.a and in groups.d"},
		{"groups.d={shard7}", "no entry of that name"},
		{"groups.c=null,groups.EU_1={shard5,shard6}", "EU_1"},
		{"groups.c=null," + longName + "={shard5,shard6}", "shorten the group's name"},
		{"config.sources[1].name=shard1", "two entries named shard1"},
		{"config.checkpoint.store=file,replicas=1", "cannot move between groups"},
		{"job.args={status}", "set job.group"},
		{"job.args={status},job.group=d", "set job.group"},
	} {
		out, err := render(t, groupsExample, "--set", c.set).CombinedOutput()
		if err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("%s: want an error with %q, got %v:\n%.300s", c.set, c.want, err, out)
		}
	}
}

// renderGroups returns the example's objects by kind and name.
func renderGroups(t *testing.T, flags ...string) map[string]string {
	objects := map[string]string{}
	for text := range strings.SplitSeq(output(t, render(t, append(flags, groupsExample)...)), "\n---\n") {
		var object struct {
			Kind     string
			Metadata struct{ Name string }
		}
		must(t, yaml.Unmarshal([]byte(text), &object))
		objects[object.Kind+"/"+object.Metadata.Name] = text
	}
	return objects
}

func TestMovingAShardReplacesOnlyThePodsOfItsTwoGroups(t *testing.T) {
	t.Parallel()
	before := renderGroups(t)
	after := renderGroups(t, "--set=groups.a={shard1},groups.b={shard2,shard3,shard4},groups.c={shard6,shard5}")
	for group, want := range map[string]bool{"a": true, "b": true, "c": false} {
		name := "Deployment/orders-relay-" + group
		if (before[name] != after[name]) != want {
			t.Errorf("%s: want a change: %t, got:\n%s", name, want, after[name])
		}
	}
	contains(t, after["ConfigMap/orders-relay-a"], "name: orders\n", "sources:", "name: shard1")
}

func TestAJobStopsOneGroup(t *testing.T) {
	t.Parallel()
	objects := renderGroups(t, "--set=job.args={status},job.group=b")
	contains(t, objects["Deployment/orders-relay-a"], "replicas: 2")
	contains(t, objects["Deployment/orders-relay-b"], "replicas: 0")
	contains(t, objects["Job/orders-relay-job"], "name: orders-relay-b")
}

func TestGroupsShareOneScrapeJob(t *testing.T) {
	t.Parallel()
	objects := renderGroups(t, monitoring)
	maps.DeleteFunc(objects, func(name, _ string) bool { return !strings.HasPrefix(name, "PodMonitor/") })
	monitor := objects["PodMonitor/orders-relay"]
	contains(t, monitor, "component: relay-group", "replacement: default/orders-relay")
	if len(objects) != 1 || regexp.MustCompile(`outbox-relay/group|orders-relay-`).MatchString(monitor) {
		t.Errorf("the scrapes depend on the group: %v", objects)
	}
}
