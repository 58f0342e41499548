package deploytest

import (
	"net/http"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

var digest = "sha256:" + strings.Repeat("a", 64)

// extras returns a flag with values for a CSI volume, a proxy, a digest, a NetworkPolicy and Helm's usual settings.
func extras(t *testing.T) string {
	return "--values=" + write(t, t.TempDir()+"/extras.yaml", `image: {tag: ignored, digest: "`+digest+`"}
extraVolumes: [{name: vault, csi: {driver: secrets-store.csi.k8s.io, readOnly: true}}]
extraVolumeMounts: [{name: vault, mountPath: /vault}]
extraContainers:
  - name: proxy
    image: proxy
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
networkPolicy:
  enabled: true
  from: [{podSelector: {matchLabels: {app: prometheus}}}]
  egress: [{ports: [{port: 3306}]}]
commonLabels: {team: shop}
serviceAccount: {create: true, annotations: {example.com/role: relay}}
envFrom: [{secretRef: {name: orders-mysql}}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway}]
`)
}

// expectExtras installs the chart with those values, and reads what the API server made of them.
func (c *cluster) expectExtras(t *testing.T) {
	r := release{cluster: c, name: "extras", values: deploy + "helm/examples/single.yaml"}
	output(t, r.upgrade(t, extras(t)))
	p := c.waitPods(t, r.name, 1)[0]
	contains(t, string(c.must(t, http.MethodGet, core+"pods/"+p.Metadata.Name, "")),
		`"image":"outbox-relay@`+digest+`"`, `{"name":"vault","csi":{"driver"`, `{"name":"vault","mountPath":"/vault"}`,
		`"initContainers":[{"name":"proxy","image":"proxy","resources":{},"restartPolicy":"Always"`,
		`"team":"shop"`, `"serviceAccountName":"extras-relay"`, `"envFrom":[{"secretRef"`, `"topologyKey":"zone"`)
	contains(t, string(c.must(t, http.MethodGet, core+"serviceaccounts/extras-relay", "")), `"example.com/role":"relay"`)
	const policy = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/extras-relay"
	contains(t, string(c.must(t, http.MethodGet, policy, "")),
		`"podSelector":{"matchLabels":{"app.kubernetes.io/instance":"extras","app.kubernetes.io/name":"outbox-relay"}}`,
		`"ingress":[{"ports":[{"protocol":"TCP","port":9733}],`+
			`"from":[{"podSelector":{"matchLabels":{"app":"prometheus"}}}]}]`,
		`{"protocol":"UDP","port":53}`, `{"protocol":"TCP","port":3306}`, `"policyTypes":["Ingress","Egress"]`)
}

func TestSidecarsNeverKeepAJobRunning(t *testing.T) {
	t.Parallel()
	const job, old = "--set=job.args={status}", "--kube-version=1.28.0"
	contains(t, output(t, render(t, extras(t), job, "--show-only=templates/job.yaml")),
		"initContainers:", `"restartPolicy":"Always"`, `"mountPath":"/vault"`)
	refusal, _ := render(t, extras(t), job, old).CombinedOutput()
	contains(t, string(refusal), "never ends")

	var deployment struct {
		Spec struct{ Template struct{ Spec map[string]any } }
	}
	text := output(t, render(t, extras(t), old, "--show-only=templates/deployment.yaml"))
	must(t, yaml.Unmarshal([]byte(text), &deployment))
	if pod := deployment.Spec.Template.Spec; pod["initContainers"] != nil || len(pod["containers"].([]any)) != 2 {
		t.Errorf("want two ordinary containers on an older cluster:\n%s", text)
	}
}

func TestTheChartsDefaults(t *testing.T) {
	t.Parallel()
	var meta struct {
		AppVersion string `yaml:"appVersion"`
	}
	must(t, yaml.Unmarshal([]byte(read(t, chart+"/Chart.yaml")), &meta))
	text := output(t, render(t))
	if contains(t, text, `image: "outbox-relay:`+meta.AppVersion+`"`); strings.Contains(text, "kind: NetworkPolicy") {
		t.Error("a NetworkPolicy is installed by default")
	}
	// An empty list of peers would admit everyone.
	text = output(t, render(t, "--set=networkPolicy.enabled=true", "--show-only=templates/networkpolicy.yaml"))
	if contains(t, text, "policyTypes: [Ingress]"); strings.Contains(text, "ingress:") {
		t.Errorf("want no ingress rule:\n%s", text)
	}
}
