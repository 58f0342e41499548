package deploytest

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// nodes stands in for the kubelets of three nodes. It runs the pods that the real scheduler has placed as local relays,
// and reports their probes. It acts only during until.
type nodes struct {
	*cluster
	release    string
	binaries   map[string]string     // by image; other images are the current relay
	containers map[string]*container // by the pod's name
}

type container struct {
	*instance
	pod         pod
	passes      bool // the last probe
	passedAt    time.Time
	reported    string // the status of the Ready condition
	terminating bool
}

func (c *container) group() string { return c.pod.Metadata.Labels["outbox-relay/group"] }

func (c *cluster) addNodes(t *testing.T, release string) *nodes {
	scheduler := exec.Command(sandbox.Program(t, "kube-scheduler"),
		"--kubeconfig", c.kubeconfig, "--secure-port=0", "--leader-elect=false")
	scheduler.Env = []string{"HOME=" + t.TempDir()}
	sandbox.RunProcess(t, scheduler)
	for _, name := range []string{"node1", "node2", "node3"} {
		c.must(t, http.MethodPost, "/api/v1/nodes", fmt.Sprintf(`
metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s}}
status: {capacity: {cpu: "4", memory: 8Gi, pods: "110"}}`, name))
		c.must(t, http.MethodPatch, "/api/v1/nodes/"+name, `{"spec": {"taints": null}}`) // a new node is not ready
	}
	return &nodes{cluster: c, release: release, binaries: map[string]string{}, containers: map[string]*container{}}
}

// until runs the pods until done returns true.
func (n *nodes) until(t *testing.T, what string, done func() bool) {
	t.Helper()
	period := time.Tick(250 * time.Millisecond)
	sandbox.Eventually(t, what, func() bool {
		<-period
		for _, p := range n.pods(t, n.release) {
			n.sync(t, p)
		}
		return done()
	})
}

func (n *nodes) sync(t *testing.T, p pod) {
	c := n.containers[p.Metadata.Name]
	switch {
	case p.Spec.NodeName == "":
	case p.Metadata.DeletionTimestamp != "":
		n.terminate(t, p)
	case c == nil:
		n.start(t, p)
	case !c.Running():
		t.Fatalf("%s exited with %d:\n%s", p.Metadata.Name, c.ExitCode(), c.Log())
	default:
		n.reportProbe(t, c)
	}
}

func (n *nodes) start(t *testing.T, p pod) {
	spec := p.Spec.Containers[0]
	cmd := n.command(t, p, "")
	if binary, ok := n.binaries[spec.Image]; ok {
		cmd.Path = binary
	}
	n.containers[p.Metadata.Name] = &container{pod: p, instance: startInstance(t, cmd, spec.ReadinessProbe.HTTPGet.Path)}
}

// reportProbe probes more often than a kubelet, but tolerates failures for as long.
func (n *nodes) reportProbe(t *testing.T, c *container) {
	probe := c.pod.Spec.Containers[0].ReadinessProbe
	c.passes = c.probe() == nil
	if c.passes {
		c.passedAt = time.Now()
	}
	ready := "False"
	if time.Since(c.passedAt) < time.Duration((probe.FailureThreshold-1)*probe.PeriodSeconds)*time.Second {
		ready = "True"
	}
	if ready != c.reported {
		n.setStatus(t, c.pod, "Running", ready)
		c.reported = ready
	}
}

func (n *nodes) terminate(t *testing.T, p pod) {
	c := n.containers[p.Metadata.Name]
	switch {
	case c == nil || !c.Running():
		n.must(t, http.MethodDelete, core+"pods/"+p.Metadata.Name, "gracePeriodSeconds: 0")
		delete(n.containers, p.Metadata.Name)
	case !c.terminating:
		c.Signal(syscall.SIGTERM)
		c.terminating = true
	}
}

// kill ends a container with SIGKILL. It is started again in the same pod.
func (n *nodes) kill(c *container) {
	c.Kill()
	delete(n.containers, c.pod.Metadata.Name)
}

// evict reports whether the disruption budget allowed the eviction.
func (n *nodes) evict(t *testing.T, c *container) bool {
	t.Helper()
	name := c.pod.Metadata.Name
	_, err := n.request(http.MethodPost, core+"pods/"+name+"/eviction",
		"{apiVersion: policy/v1, kind: Eviction, metadata: {name: "+name+"}}")
	if err != nil && strings.Contains(err.Error(), "violate the pod's disruption budget") {
		return false
	}
	must(t, err)
	return true
}

// rolledOut reports whether only up-to-date pods run, and all pass their probe.
func (n *nodes) rolledOut(t *testing.T) bool {
	for _, c := range n.containers {
		if !c.passes || c.terminating {
			return false
		}
	}
	type deployment struct {
		Metadata struct{ Generation int }
		Spec     struct{ Replicas int }
		Status   struct{ ObservedGeneration, UpdatedReplicas, AvailableReplicas int }
	}
	pods := 0
	for _, d := range get[struct{ Items []deployment }](t, n.cluster, deployments).Items {
		if d.Status.ObservedGeneration != d.Metadata.Generation ||
			d.Status.UpdatedReplicas != d.Spec.Replicas || d.Status.AvailableReplicas != d.Spec.Replicas {
			return false
		}
		pods += d.Spec.Replicas
	}
	return len(n.containers) == pods && len(n.pods(t, n.release)) == pods
}
