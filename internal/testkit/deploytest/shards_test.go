package deploytest

import (
	"flag"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

var allOperations = flag.Bool("all-operations", false,
	"run each operation on six shards, with and without an outage, starting from the released relay")

// released is the commit of release 0.3.0, whose chart has no groups.
const released = "41f3059"

// shardedRelease is the chart's sharded example under load. Operations change its fields, and then upgrade it.
type shardedRelease struct {
	*nodes
	load *load

	chart, tag string
	addresses  map[string]string // of the configured shards
	groups     map[string][]string
	rollouts   int
	down       string // the shard that is down, if any
	steps      int
}

func TestShardsOnKubernetes(t *testing.T) {
	t.Parallel()
	groups := map[string][]string{"a": {"shard1", "shard2"}, "b": {"shard3", "shard4"}}
	spares := 0
	if *allOperations {
		groups["c"] = []string{"shard5", "shard6"}
		spares = 2
	}
	r := installReleased(t, 2*len(groups), spares)
	r.step(t, "upgrade in place", r.upgradeInPlace)
	r.step(t, "divide into groups", func(t *testing.T) {
		r.groups = groups
		r.upgrade(t)
	})
	if *allOperations {
		r.operate(t, "shard5", "c", "b")
		r.step(t, "mistype an address", r.mistypeAddress)
	}

	r.down = "shard2"
	r.step(t, "kill the server of shard2", func(t *testing.T) { must(t, r.load.servers[1].Kill()) })
	r.operate(t, "shard3", "b", "a")
	if *allOperations {
		r.step(t, "move shard2", func(t *testing.T) { r.move(t, "shard2", "a", "c") })
	}
	r.step(t, "start the server of shard2", func(t *testing.T) {
		must(t, r.load.servers[1].Start(t.Context()))
		r.down = ""
	})

	r.load.stop()
	r.expectAudited(t)
	r.load.reconcile(t, r.steps)
	r.expectVerified(t)
}

// operate runs the routine operations on group a, and moves a shard.
func (r *shardedRelease) operate(t *testing.T, shard, from, to string) {
	r.step(t, "evict both pods", r.evictBoth)
	r.step(t, "kill a leader", func(t *testing.T) { r.kill(r.podOf(t, "shard1", status.RoleActive)) })
	r.step(t, "move "+shard, func(t *testing.T) { r.move(t, shard, from, to) })
	if !*allOperations {
		return
	}
	r.step(t, "roll out", func(t *testing.T) {
		r.rollouts++
		r.upgrade(t)
	})
	r.step(t, "add a shard", func(t *testing.T) {
		r.groups["a"] = append(r.groups["a"], r.addShard())
		r.upgrade(t)
	})
}

// installReleased installs the released chart, without groups. The spare servers are not configured yet.
func installReleased(t *testing.T, shards, spares int) *shardedRelease {
	var servers []*sandbox.MySQL
	for range shards + spares - 1 { // and the shared one
		servers = append(servers, sandbox.RunMySQL(t, sandbox.MySQLOptions{}))
	}
	o := newOutbox(t, servers...)
	dir, err := sandbox.ReleaseSource(t.Context(), released)
	must(t, err)
	r := &shardedRelease{
		nodes: startCluster(t).addNodes(t, "orders"),
		chart: dir + "/deploy/helm/outbox-relay", tag: released, addresses: map[string]string{},
	}
	if *allOperations {
		r.binaries["outbox-relay:"+released], err = sandbox.ReleaseBinary(t.Context(), released)
		must(t, err)
	}
	r.must(t, http.MethodPost, core+"secrets", "metadata: {name: orders-mysql}\nstringData: {password: relay}")
	r.load = startLoad(t, o)
	r.step(t, "install", func(t *testing.T) {
		for range shards {
			r.addShard()
		}
		r.upgrade(t)
	})
	return r
}

// addShard configures the next server, and returns its name.
func (r *shardedRelease) addShard() string {
	next := len(r.addresses)
	r.addresses[shardName(next)] = r.load.servers[next].Addr()
	return shardName(next)
}

func (r *shardedRelease) upgrade(t *testing.T) {
	var sources []tree
	for _, name := range slices.Sorted(maps.Keys(r.addresses)) {
		sources = append(sources, tree{"name": name, "address": r.addresses[name]})
	}
	values := tree{
		"image": tree{"tag": r.tag},
		"config": tree{
			"name":    r.load.name,
			"source":  tree{"start": "earliest"}, // a snapshot under load repeats the rows of its first moment
			"sources": sources,
			"tables":  []tree{{"table": r.load.table}},
			"kafka":   tree{"brokers": r.load.kafka.Addrs()},
			"audit":   tree{"delay": "3s"},
			"limits":  tree{"topics": 1000 + r.rollouts},
		},
	}
	if r.groups != nil {
		values["groups"] = r.groups
	}
	text, err := yaml.Marshal(values)
	must(t, err)
	output(t, helm(t, r.kubeconfig, "upgrade", "--install", r.release, r.chart,
		"-f", deploy+"helm/examples/sharded.yaml", "-f", write(t, t.TempDir()+"/values.yaml", string(text))))
}

func (r *shardedRelease) healthyShards() []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(r.addresses)), func(name string) bool { return name == r.down })
}

// step runs an operation. It expects that the rollout ends, that rows flow, and that no relay raises an alarm.
func (r *shardedRelease) step(t *testing.T, name string, operation func(*testing.T)) {
	t.Helper()
	began, healthy := time.Now(), r.healthyShards()
	r.steps++
	operation(t)
	r.until(t, name+": the end of the rollout", func() bool { return r.rolledOut(t) })
	ended := time.Now()
	r.until(t, name+": new rows", func() bool { return r.load.reached(r.healthyShards(), ended) })
	r.leaders(t)
	t.Logf("%-28s took %3.0f s; longest pause of a healthy shard: %s",
		name, time.Since(began).Seconds(), r.load.longestPause(healthy))
}

// leaders returns the statuses of the active relays. It fails the test if any relay raises an alarm.
func (r *shardedRelease) leaders(t *testing.T) (active []status.Status) {
	for _, c := range r.containers {
		for _, st := range c.sources(t) {
			if st.Halted != "" || len(st.PossibleLosses) > 0 || st.Audit != nil && st.Audit.Missing+st.Audit.Unknown > 0 {
				t.Fatalf("a false alarm: %+v\naudit: %+v", st, st.Audit)
			}
			if st.Role == status.RoleActive {
				active = append(active, st)
			}
		}
	}
	return active
}

func (r *shardedRelease) podOf(t *testing.T, shard string, role status.Role) *container {
	for _, c := range r.containers {
		for _, st := range c.sources(t) {
			if st.Name == r.load.name+"-"+shard && st.Role == role {
				return c
			}
		}
	}
	t.Fatalf("no pod is %s for %s", role, shard)
	return nil
}

// upgradeInPlace reuses the released chart's values, which lack the new keys.
func (r *shardedRelease) upgradeInPlace(t *testing.T) {
	uid := func() string {
		return get[struct{ Metadata struct{ UID string } }](t, r.cluster, deployments+"/orders-relay").Metadata.UID
	}
	before := uid()
	r.chart, r.tag = chart, "current"
	output(t, helm(t, r.kubeconfig, "upgrade", r.release, r.chart, "--reuse-values", "--set=image.tag="+r.tag))
	if uid() != before {
		t.Error("the upgrade replaced the Deployment")
	}
}

func (r *shardedRelease) move(t *testing.T, shard, from, to string) {
	r.groups[from] = slices.DeleteFunc(r.groups[from], func(name string) bool { return name == shard })
	r.groups[to] = append(r.groups[to], shard)
	r.upgrade(t)
}

// evictBoth expects that the second eviction in a group is refused until the first pod's replacement is ready.
func (r *shardedRelease) evictBoth(t *testing.T) {
	first := r.podOf(t, "shard1", status.RoleActive)
	second := r.podOf(t, "shard1", status.RoleStandby)
	r.until(t, "the first eviction", func() bool { return r.evict(t, first) })
	r.until(t, "the second eviction", func() bool { return r.evict(t, second) })
	for _, c := range r.containers {
		if c != first && c != second && c.group() == first.group() && c.reported == "True" {
			r.until(t, "the second pod to stop", func() bool { return !second.Running() })
			return
		}
	}
	t.Fatal("both pods were evicted before a replacement was ready")
}

// mistypeAddress expects that the rollout waits, and then corrects the address.
func (r *shardedRelease) mistypeAddress(t *testing.T) {
	old, right := maps.Clone(r.containers), r.addresses["shard1"]
	r.addresses["shard1"] = sandbox.ReserveAddr(t)
	r.upgrade(t)
	refusals := 0
	r.until(t, "the new pod to fail its probe for long", func() bool {
		for name, c := range r.containers {
			if c.terminating || old[name] == nil && c.passes {
				t.Fatalf("the rollout went on, at %s", name)
			}
			if err := c.probe(); err != nil && strings.Contains(err.Error(), "another instance reaches") {
				refusals++
			}
		}
		return refusals >= 80
	})
	r.addresses["shard1"] = right
	r.upgrade(t)
}

// expectAudited waits until the audits have verified all rows so far, without a warning.
func (r *shardedRelease) expectAudited(t *testing.T) {
	end := time.Now()
	r.until(t, "the audits", func() bool {
		verified := 0
		for _, st := range r.leaders(t) {
			if st.Audit == nil || !st.Audit.Through.After(end) {
				continue
			}
			if !st.Audit.Verified || len(st.Warnings) > 0 {
				t.Fatalf("%s: %+v, with the warnings %q", st.Name, st.Audit, st.Warnings)
			}
			verified++
		}
		return verified == len(r.addresses)
	})
	for _, c := range r.containers {
		if peak, err := sandbox.PeakMemory(c.Pid()); err == nil {
			t.Logf("a pod with %d shards peaked at %d MiB", len(r.groups[c.group()]), peak>>20)
		}
	}
}

// expectVerified runs verify for all groups in the pod of one.
func (r *shardedRelease) expectVerified(t *testing.T) {
	p := r.pods(t, r.release)[0]
	p.Spec.Containers[0].Args = []string{"verify", "--config", "/etc/all-groups/outbox-relay.yaml"}
	contains(t, output(t, r.command(t, p, "")), r.healthyShards()...)
}
