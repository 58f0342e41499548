package deploytest

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/testkit/sandbox"
)

const (
	chart      = deploy + "helm/outbox-relay"
	monitoring = "--set=podMonitor.enabled=true,prometheusRule.enabled=true"
)

func helm(t *testing.T, kubeconfig string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), sandbox.Program(t, "helm"), args...)
	cmd.Env = []string{"HOME=" + t.TempDir(), "KUBECONFIG=" + kubeconfig}
	return cmd
}

// render needs no cluster.
func render(t *testing.T, flags ...string) *exec.Cmd {
	t.Helper()
	args := []string{"template", "orders", chart, "--namespace=default", "-f", deploy + "helm/examples/single.yaml"}
	return helm(t, os.DevNull, append(args, flags...)...)
}

func TestTheChartRefusesUnsafeValues(t *testing.T) {
	t.Parallel()
	for set, want := range map[string]string{
		"replicas=2":                        "cannot share a checkpoint file",
		"strategy.type=RollingUpdate":       "cannot share a checkpoint file",
		"config.checkpoint.path=/tmp/c":     "the persistent volume",
		"config.kafka.sasl.password=secret": "use existingSecrets",
		"config.http.address=:80":           "set port",
		"prometheusRule.enabled=true":       "set podMonitor.enabled",

		"config.checkpoint.store=File,replicas=2":     "cannot share a checkpoint file",
		"config.checkpoint.store=${env:STORE}":        "write file, mysql or kafka",
		"env[0].name=OUTBOX_RELAY__CHECKPOINT__STORE": "from env to config",

		"config.source.mode=poll,config.sources[0].mode=binlog,replicas=2": "cannot share a checkpoint file",
		"config.source.mode=poll,config.audit.enabled=true,replicas=2":     "cannot share a checkpoint file",

		"networkPolicy.enabled=true,podMonitor.enabled=true": "list Prometheus",

		"serviceAccount.name=a,serviceAccountName=b":  "remove serviceAccountName",
		"fullnameOverride=" + strings.Repeat("a", 60): "shorten nameOverride or fullnameOverride",

		"replicaCount=2":      "replicaCount",
		"image.digest=latest": "digest",
	} {
		if out, err := render(t, "--set", set).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: want an error with %q, got %v:\n%s", set, want, err, out)
		}
	}
}

func TestTheChartKeepsSecretsOutOfTheConfigMap(t *testing.T) {
	t.Parallel()
	for set, secret := range map[string]bool{
		`source.address="mysql://relay:hunter2@db1"`:                           true,
		`source.address=["db1:3306", "jdbc:mysql://relay:a\"b@db2:3306/shop"]`: true,
		`source.address="relay:a?b@tcp(db1:3306)/shop"`:                        true,
		`source.address="jdbc:mysql://db1/shop?user=relay&Password=hunter2"`:   true,
		`sources=[{"name": "a", "address": "mysql://relay:hunter2@db1"}]`:      true,
		`checkpoint.address="mysql://relay:${env:P:-hunter2}@db1"`:             true,
		`schema_registry.url="https://relay:hunter2@registry"`:                 true,
		`tracing.endpoint="https://relay:hunter2@collector"`:                   true,
		`tracing.endpoint="https://hunter2@collector"`:                         true,
		`tracing.endpoint="https://${env:T}@collector"`:                        false,
		`tracing.endpoint="http://collector:4318"`:                             false,
		`source.password="${env:P}x"`:                                          true,
		`source.password="$${env:P}"`:                                          true,
		`source.password=1234`:                                                 true,
		`source.password="${env:P}"`:                                           false,
		`kafka.tls.keystore_password="${env:P}"`:                               false,
		`source.address="mysql://relay:${env:P}@db1:3306"`:                     false,
		`source.address=["relay@tcp(db1:3306)/shop", "[::1]:3306"]`:            false,
		`source.address="mysql://db1:3306/shop?user=relay@db1"`:                false,
		`tables=[{"table": "shop.o", "when": {"reset_password": "1"}}]`:        false,
	} {
		out, err := render(t, "--set-json=config."+set).CombinedOutput()
		if (err != nil) != secret || strings.Contains(string(out), "a secret in a ConfigMap") != secret {
			t.Errorf("%s: want a refusal: %t, got %v:\n%.300s", set, secret, err, out)
		}
	}
}

func TestTheChartPutsAPositionFileOnAPersistentVolume(t *testing.T) {
	t.Parallel()
	for set, want := range map[string]bool{
		"config.checkpoint.store=File":             true,
		"config.checkpoint.store= FILE":            true,
		"config.source.mode=poll":                  true,
		"config.checkpoint.store=MySQL,replicas=2": false,

		"config.source.mode=Poll,config.audit.enabled=false,replicas=2": false,
	} {
		out := output(t, render(t, "--set", set))
		if strings.Contains(out, "kind: PersistentVolumeClaim") != want || strings.Contains(out, "claimName") != want {
			t.Errorf("%s: want a persistent volume: %t, got:\n%s", set, want, out)
		}
	}
}

func TestTheChartTurnsTheAuditOffOnlyIfPodsCannotKeepItsProgress(t *testing.T) {
	t.Parallel()
	off := regexp.MustCompile(`audit:\n(.*delay.*\n)? +enabled: false`)
	for set, want := range map[string]bool{
		"replicas=1":              false,
		"config.source.mode=poll": false,
		"config.source.mode=poll,replicas=2,config.checkpoint.store=mysql": false,

		"config.source.mode=poll,replicas=2":                       true,
		"config.source.mode=poll,replicas=2,config.audit.delay=5s": true,
		"config.source.mode=poll,strategy.type=RollingUpdate":      true,
		"config.audit.enabled=false":                               true,
	} {
		if out := output(t, render(t, "--set", set)); off.MatchString(out) != want {
			t.Errorf("%s: want the audit off: %t, got:\n%s", set, want, out)
		}
	}
}

func TestTheChartsProbesAndScrapesFollowTLS(t *testing.T) {
	t.Parallel()
	const tls = "--set=config.http.tls.cert=/c.pem,config.http.tls.key=/k.pem"
	contains(t, output(t, render(t, tls, monitoring, "--set=podMonitor.tlsConfig.serverName=orders")),
		"/healthz, port: http, scheme: HTTPS}", `/readyz?for=pod", port: http, scheme: HTTPS}`,
		"scheme: https", `tlsConfig: {"serverName":"orders"}`)
	refusal, _ := render(t, tls, monitoring).CombinedOutput()
	contains(t, string(refusal), "set podMonitor.tlsConfig")
}

func TestARenamedRelayKeepsItsCheckpointPath(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"orders", "renamed"} {
		contains(t, output(t, render(t, "--set=config.name="+name)), "path: /var/lib/outbox-relay/outbox-relay.checkpoint")
	}
}

//tier:slow
func TestOnKubernetes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.defineMonitoring(t)
	c.must(t, http.MethodPost, core+"secrets", "metadata: {name: orders-mysql}\nstringData: {password: relay}")

	for file, replicas := range map[string]int{"kubernetes": 1, "kubernetes-pair": 2} {
		t.Run(file, func(t *testing.T) {
			workload := c.create(t, replace(t, read(t, deploy+file+".yaml"), "orders", file))
			c.expectRollout(t, file, replicas, func() { // as kubectl rollout restart does
				c.must(t, http.MethodPatch, workload, `{"spec": {"template": {"metadata": {"annotations": {"run": "2"}}}}}`)
			})
		})
	}
	t.Run("single", func(t *testing.T) {
		r := c.install(t, "single", 1, newOutbox(t), "mysql.shop.svc")
		const move = "--set=config.checkpoint.store=mysql"
		refusal, _ := r.upgrade(t, move).CombinedOutput()
		contains(t, string(refusal), "the new store lacks the checkpoint")
		const rename, keepVolume = "--set=fullnameOverride=renamed", "--set=storage.existingClaim=single-relay"
		refusal, _ = r.upgrade(t, rename).CombinedOutput()
		contains(t, string(refusal), "set storage.existingClaim=single-relay")
		refusal, _ = r.upgrade(t, rename, keepVolume, move).CombinedOutput()
		contains(t, string(refusal), "the new store lacks the checkpoint")
		output(t, r.upgrade(t, rename, keepVolume, "--dry-run=server"))
		output(t, r.upgrade(t, move, "--dry-run=server", `--set-json=job.args=["checkpoint", "set", "POSITION"]`))
		moved := r.runJob(t, `["checkpoint", "move", "--from", "checkpoint.store=file"]`, move)
		contains(t, moved, "the checkpoint is copied to table outbox_relay.checkpoints")
		shown := r.runJob(t, `["checkpoint", "show", "--json"]`, move)
		if !strings.Contains(shown, "gtid_set") || strings.Contains(shown, `"reason"`) {
			t.Errorf("want a checkpoint without a possible loss, got %s", shown)
		}
		contains(t, r.runJob(t, `["checkpoint", "reset", "--offline"]`), "checkpoint set") // which would undo it
		output(t, helm(t, c.kubeconfig, "uninstall", r.name))
		claim := c.must(t, http.MethodGet, core+"persistentvolumeclaims/single-relay", "")
		if strings.Contains(string(claim), "deletionTimestamp") {
			t.Error("uninstalling deleted the checkpoint's volume")
		}
	})
	t.Run("extras", c.expectExtras)
	t.Run("pair", func(t *testing.T) {
		c.install(t, "pair", 2, c.newSecuredOutbox(t), "db1")
		c.must(t, http.MethodGet, "/apis/policy/v1/namespaces/default/poddisruptionbudgets/pair-relay", "")
	})
	t.Run("sharded", func(t *testing.T) {
		o := newOutbox(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}))
		c.install(t, "sharded", 2, o, "shard1.shop.svc", "shard2.shop.svc")
	})
}

// securedListener is the Kafka listener that needs TLS and SCRAM.
const securedListener = "LOGIN"

// newSecuredOutbox starts servers with TLS and SCRAM, and creates the Secret with the five files of the checklist.
func (c *cluster) newSecuredOutbox(t *testing.T) outbox {
	ca := sandbox.NewAuthority(t, "ours")
	server := ca.Issue(sandbox.CertificateOptions{Name: "server"})
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: &server, ClientCA: ca.CAFile()})
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		securedListener: {Certificate: &server, Mechanisms: []string{"SCRAM-SHA-512"}},
	}})
	must(t, k.SetUser(t.Context(), "relay", "scram"))
	c.must(t, http.MethodPost, core+"secrets", fmt.Sprintf(`metadata: {name: orders-secrets}
stringData: {mysql.secret: relay, kafka.secret: scram, http.secret: token, mysql-ca.pem: %[1]q, kafka-ca.pem: %[1]q}`,
		read(t, ca.CAFile())))

	o := newOutboxOn(t, k, m)
	o.servers = o.servers[:1] // the shared server has another certificate
	return o
}

// create creates the objects of a manifest, and returns the path of its Deployment or StatefulSet.
func (c *cluster) create(t *testing.T, manifest string) (workload string) {
	for text := range strings.SplitSeq(manifest, "\n---\n") {
		var object struct {
			APIVersion string `yaml:"apiVersion"`
			Kind       string
			Metadata   struct{ Name string }
		}
		must(t, yaml.Unmarshal([]byte(text), &object))
		group, resource := "/apis/"+object.APIVersion+"/namespaces/default/", strings.ToLower(object.Kind)+"s"
		switch object.APIVersion {
		case "v1":
			group = core
		case "apps/v1":
			workload = group + resource + "/" + object.Metadata.Name
		}
		c.must(t, http.MethodPost, group+resource, text)
	}
	return workload
}

// release is an installation of the chart.
type release struct {
	*cluster
	name, values, claims string
}

func (r release) upgrade(t *testing.T, flags ...string) *exec.Cmd {
	args := []string{"upgrade", "--install", r.name, chart, "-f", r.values, monitoring}
	return helm(t, r.kubeconfig, append(args, flags...)...)
}

// install installs one of the examples with its hosts replaced by the outbox's servers. It expects that a change rolls
// out past a halted pod, and that the pods relay rows.
func (c *cluster) install(t *testing.T, example string, replicas int, o outbox, hosts ...string) release {
	name, broker, address := "orders", "kafka-bootstrap.kafka.svc:9092", o.kafka.Addrs()[0]
	if example == "pair" { // it has the names of the checklist
		name, broker, address = "shop-outbox_events", "k1:9094", o.kafka.ListenerAddrs(securedListener)[0]
	}
	values := replace(t, read(t, deploy+"helm/examples/"+example+".yaml"),
		"name: "+name, "name: "+o.name, "shop.outbox_events", o.table, broker, address)
	for i, host := range hosts {
		values = replace(t, values, host+":3306", o.servers[i].Addr())
		must(t, o.servers[i].Exec(t.Context(), "GRANT UPDATE, DELETE ON "+o.table+" TO relay")) // the examples delete rows
	}
	r := release{c, example, write(t, t.TempDir()+"/values.yaml", values), t.TempDir()}
	output(t, r.upgrade(t))
	c.expectRollout(t, r.name, replicas, func() { output(t, r.upgrade(t, "--set=config.limits.row=32MiB")) })
	pods := c.waitPods(t, r.name, replicas)
	service := get[struct {
		Spec struct{ Selector map[string]string }
	}](t, c, core+"services/"+r.name+"-relay")
	for key, value := range service.Spec.Selector {
		if pods[0].Metadata.Labels[key] != value {
			t.Errorf("the Service selects %s=%s, which the pod lacks", key, value)
		}
	}
	t.Run("relays", func(t *testing.T) {
		var relays []*exec.Cmd
		for _, p := range pods {
			cmd := c.command(t, p, r.claims)
			cmd.Env = append(cmd.Env, "OUTBOX_RELAY__AUDIT__DELAY=1s")
			address := runRelay(t, cmd)
			if relays = append(relays, cmd); example == "single" {
				o.expectFixInPod(t, cmd, address)
			}
		}
		for _, cmd := range relays { // the standby takes over
			o.expectRelayed(t)
			must(t, cmd.Process.Kill())
		}
	})
	return r
}

// expectFixInPod loses a row, and repairs it as kubectl exec would: with only the environment of the running relay.
func (o outbox) expectFixInPod(t *testing.T, running *exec.Cmd, address string) {
	t.Helper()
	await := func(part string) {
		sandbox.Eventually(t, "/status to have "+part, func() bool {
			text, _ := body(http.Get("http://" + address + "/status"))
			return strings.Contains(string(text), part)
		})
	}
	await("verified through")
	must(t, o.servers[0].Exec(t.Context(), "SET sql_log_bin = 0",
		fmt.Sprintf(`INSERT INTO %s VALUES (NULL, '%s', 'lost', 'Placed', '{}')`, o.table, o.name)))
	await(`"code": "possible_loss"`) // the code alone is also listed while the relay is checking for a loss
	fix := exec.CommandContext(t.Context(), running.Path, "fix", "--yes")
	fix.Dir, fix.Env = t.TempDir(), running.Env
	contains(t, output(t, fix), "Published 1 row.", "is resolved")
}

// runJob returns the output of a Job. It expects that the relay stops for it, and starts with the next upgrade.
func (r release) runJob(t *testing.T, args string, flags ...string) string {
	upgrade := r.upgrade(t, append(flags, "--set-json=job.args="+args)...)
	upgrade.Stderr = t.Output()
	must(t, upgrade.Start())
	only := func(component string) (p pod) {
		sandbox.Eventually(t, "only the "+component, func() bool {
			pods := slices.DeleteFunc(r.pods(t, r.name), func(p pod) bool { return p.Status.Phase == "Succeeded" })
			if len(pods) == 1 {
				p = pods[0]
			}
			return p.Metadata.Labels["app.kubernetes.io/component"] == component
		})
		return p
	}
	job := only("job")
	out := output(t, r.command(t, job, r.claims))
	r.setStatus(t, job, "Succeeded", "False")
	must(t, upgrade.Wait())
	output(t, r.upgrade(t, flags...))
	only("relay")
	return out
}
