package deploytest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// cluster is a real Kubernetes control plane on loopback. It has no kubelet, so the tests set the status of pods.
type cluster struct {
	url, token, kubeconfig string
	client                 *http.Client
}

const (
	core        = "/api/v1/namespaces/default/"
	deployments = "/apis/apps/v1/namespaces/default/deployments"
)

// startCluster runs a cluster until the test ends.
func startCluster(t *testing.T) *cluster {
	dir, addr := t.TempDir(), sandbox.ReserveAddr(t)
	etcd, peer := "http://"+sandbox.ReserveAddr(t), "http://"+sandbox.ReserveAddr(t)
	run := func(ready func(context.Context) error, name string, args ...string) {
		cmd := exec.Command(sandbox.Program(t, name), args...)
		cmd.Env = []string{"HOME=" + dir} // nothing that could name another cluster
		sandbox.RunServer(t, cmd, ready)
	}
	run(responds(etcd+"/health"), "etcd", "--data-dir", dir+"/etcd", "--unsafe-no-fsync",
		"--listen-client-urls", etcd, "--advertise-client-urls", etcd, "--listen-peer-urls", peer,
		"--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)

	// The API server makes its own certificate.
	c := &cluster{url: "https://" + addr, token: rand.Text(), client: &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}},
	}}
	c.kubeconfig = write(t, dir+"/kubeconfig", fmt.Sprintf(`apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test, namespace: default}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority: apiserver.crt}}]
users: [{name: test, user: {token: %q}}]
`, c.url, c.token))
	serves := func(path string) func(context.Context) error {
		return func(context.Context) error {
			_, err := c.request(http.MethodGet, path, "")
			return err
		}
	}
	host, port, _ := net.SplitHostPort(addr)
	run(serves("/readyz"), "kube-apiserver", "--etcd-servers", etcd, "--cert-dir", dir,
		"--bind-address", host, "--advertise-address", host, "--secure-port", port, "--endpoint-reconciler-type=none",
		"--token-auth-file", write(t, dir+"/tokens", c.token+",test,test,system:masters\n"),
		"--service-cluster-ip-range=10.0.0.0/24", "--service-account-issuer", c.url,
		"--service-account-key-file", dir+"/apiserver.key", "--service-account-signing-key-file", dir+"/apiserver.key")
	run(serves(core+"serviceaccounts/default"), "kube-controller-manager", "--kubeconfig", c.kubeconfig,
		"--secure-port=0", "--leader-elect=false",
		"--controllers=statefulset,deployment,replicaset,job,serviceaccount,disruption,garbagecollector")
	c.must(t, http.MethodPatch, "/api/v1/namespaces/default",
		`{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}`)
	return c
}

// request sends YAML, or JSON for a patch. The server rejects unknown fields.
func (c *cluster) request(method, path, text string) ([]byte, error) {
	r, err := http.NewRequest(method, c.url+path+"?fieldValidation=Strict", strings.NewReader(text))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+c.token)
	r.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	return body(c.client.Do(r))
}

func (c *cluster) must(t *testing.T, method, path, text string) []byte {
	t.Helper()
	response, err := c.request(method, path, text)
	must(t, err)
	return response
}

func get[T any](t *testing.T, c *cluster, path string) (object T) {
	t.Helper()
	must(t, json.Unmarshal(c.must(t, http.MethodGet, path, ""), &object))
	return object
}

// defineMonitoring adds the Prometheus Operator's kinds, without their schemas.
func (c *cluster) defineMonitoring(t *testing.T) {
	for kind, plural := range map[string]string{"PodMonitor": "podmonitors", "PrometheusRule": "prometheusrules"} {
		c.must(t, http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", fmt.Sprintf(`
metadata: {name: %[1]s.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {plural: %[1]s, kind: %[2]s}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
`, plural, kind))
		sandbox.Eventually(t, kind, func() bool {
			text, _ := c.request(http.MethodGet, "/apis/monitoring.coreos.com/v1", "")
			return strings.Contains(string(text), kind)
		})
	}
}

type pod struct {
	Metadata struct {
		Name, UID         string
		DeletionTimestamp string
		Labels            map[string]string
	}
	Status struct{ Phase string }
	Spec   struct {
		NodeName   string
		Containers []struct {
			Image          string
			ReadinessProbe struct {
				HTTPGet                         struct{ Path string }
				PeriodSeconds, FailureThreshold int
			}
			Args         []string
			VolumeMounts []struct{ Name, MountPath string }
		}
		Volumes []struct {
			Name                  string
			ConfigMap             struct{ Name string }
			Secret                struct{ SecretName string }
			PersistentVolumeClaim struct{ ClaimName string }
		}
	}
}

func (c *cluster) pods(t *testing.T, instance string) []pod {
	t.Helper()
	return slices.DeleteFunc(get[struct{ Items []pod }](t, c, core+"pods").Items, func(p pod) bool {
		return p.Metadata.Labels["app.kubernetes.io/instance"] != instance
	})
}

func (c *cluster) waitPods(t *testing.T, instance string, n int) (pods []pod) {
	t.Helper()
	sandbox.Eventually(t, "the pods of "+instance, func() bool {
		pods = c.pods(t, instance)
		return len(pods) == n
	})
	return pods
}

func (c *cluster) setStatus(t *testing.T, p pod, phase, ready string) {
	t.Helper()
	c.must(t, http.MethodPatch, core+"pods/"+p.Metadata.Name+"/status",
		fmt.Sprintf(`{"status": {"phase": %q, "conditions": [{"type": "Ready", "status": %q}]}}`, phase, ready))
}

// expectRollout reports one pod as halted and the others as ready, calls change, and waits until all are replaced.
func (c *cluster) expectRollout(t *testing.T, instance string, replicas int, change func()) {
	t.Helper()
	old, ready := map[string]bool{}, "False"
	for _, p := range c.waitPods(t, instance, replicas) {
		c.setStatus(t, p, "Running", ready)
		old[p.Metadata.UID], ready = true, "True"
	}
	change()
	sandbox.Eventually(t, "the halted pod to be replaced", func() bool {
		pods, fresh := c.pods(t, instance), 0
		for _, p := range pods {
			if !old[p.Metadata.UID] {
				c.setStatus(t, p, "Running", "True")
				fresh++
			}
		}
		return fresh == replicas && len(pods) == replicas
	})
}

// command turns a pod's container into a local process. Its volumes become folders, and the configuration's paths are
// moved into them. Persistent volumes are in the folder claims.
func (c *cluster) command(t *testing.T, p pod, claims string) *exec.Cmd {
	t.Helper()
	folders := map[string]string{}
	var configs []string
	for _, v := range p.Spec.Volumes {
		dir := t.TempDir()
		switch {
		case v.ConfigMap.Name != "":
			for key, text := range get[struct{ Data map[string]string }](t, c, core+"configmaps/"+v.ConfigMap.Name).Data {
				configs = append(configs, write(t, dir+"/"+key, text))
			}
		case v.Secret.SecretName != "":
			for key, text := range get[struct{ Data map[string][]byte }](t, c, core+"secrets/"+v.Secret.SecretName).Data {
				write(t, dir+"/"+key, string(text))
			}
		case v.PersistentVolumeClaim.ClaimName != "":
			c.must(t, http.MethodGet, core+"persistentvolumeclaims/"+v.PersistentVolumeClaim.ClaimName, "")
			dir = claims
		}
		folders[v.Name] = dir
	}
	var mounts []string
	for _, m := range p.Spec.Containers[0].VolumeMounts {
		mounts = append(mounts, m.MountPath, folders[m.Name])
	}
	move := strings.NewReplacer(mounts...).Replace
	for _, config := range configs {
		write(t, config, move(read(t, config)))
	}
	cmd := exec.Command(relayBinary(t))
	for _, arg := range p.Spec.Containers[0].Args {
		cmd.Args = append(cmd.Args, move(arg))
	}
	cmd.Env = []string{"OUTBOX_RELAY__CONFIG_FILE=" + move("/etc/outbox-relay/outbox-relay.yaml")}
	return cmd
}
