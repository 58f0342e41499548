package deploytest

import (
	"errors"
	"io"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/testkit/sandbox"
)

const (
	// everyKind adds the kinds of objects that a single relay lacks by default, except for the PodDisruptionBudget.
	everyKind = monitoring + ",networkPolicy.enabled=true,networkPolicy.from[0].ipBlock.cidr=10.0.0.0/8,job.args={status}"
	asPair    = "--values=" + deploy + "helm/examples/pair.yaml"
	inGroups  = "--values=" + deploy + "helm/examples/groups.yaml"
)

// parseObjects returns the objects of a manifest by "KIND/NAME". A duplicate key fails the test.
func parseObjects(t *testing.T, manifest string) map[string]tree {
	t.Helper()
	objects := map[string]tree{}
	for decoder := yaml.NewDecoder(strings.NewReader(manifest)); ; {
		var object tree
		err := decoder.Decode(&object)
		if errors.Is(err, io.EOF) {
			return objects
		}
		must(t, err)
		if object != nil {
			objects[object["kind"].(string)+"/"+field(object, "metadata.name").(string)] = object
		}
	}
}

func renderObjects(t *testing.T, flags ...string) map[string]tree {
	t.Helper()
	return parseObjects(t, output(t, render(t, flags...)))
}

// field returns the value at a dotted path, or nil if there is none.
func field(value any, path string) any {
	for key := range strings.SplitSeq(path, ".") {
		parent, _ := value.(tree)
		value = parent[key]
	}
	return value
}

func expectField(t *testing.T, object tree, path string, want any) {
	t.Helper()
	if got := field(object, path); object == nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v %v: %s is %v, want %v", object["kind"], field(object, "metadata.name"), path, got, want)
	}
}

// An upgrade of the chart must not rename a volume, change a selector or replace a pod for no reason.
func TestReleasedValuesRenderTheSameObjects(t *testing.T) {
	t.Parallel()
	source, err := sandbox.ReleaseSource(t.Context(), sandbox.LatestRelease)
	sandbox.Require(t, err)
	released := source + "/deploy/helm/"

	// The alerts and the default image belong to the version, so both charts get the same ones.
	current := t.TempDir()
	must(t, os.CopyFS(current, os.DirFS(chart)))
	write(t, current+"/prometheus-rules.yaml", read(t, released+"outbox-relay/prometheus-rules.yaml"))
	const sameImage = "--set=image.tag=v1"

	const podSettings = "--set=serviceAccountName=mine,podLabels.team=shop,podAnnotations.a=b,env[0].name=A," +
		"podMonitor.labels.release=a,prometheusRule.labels.release=b,priorityClassName=high,nodeSelector.disk=ssd"
	compare := func(example string, flags ...string) {
		objects := func(chart string) map[string]tree {
			args := []string{"template", "orders", chart, sameImage, "-f", released + "examples/" + example + ".yaml"}
			return parseObjects(t, output(t, helm(t, os.DevNull, append(args, flags...)...)))
		}
		if got, want := objects(current), objects(released+"outbox-relay"); !reflect.DeepEqual(got, want) {
			t.Errorf("%s with %q renders\n%v\nand the released chart renders\n%v", example, flags, got, want)
		}
	}
	for _, example := range []string{"single", "pair", "sharded", "groups"} {
		compare(example)
	}
	compare("single", everyKind, podSettings)
	compare("groups", everyKind, podSettings, "--set=job.group=a")

	// "helm upgrade --reuse-values" also takes the defaults from the installed chart, so newer values are absent.
	write(t, current+"/values.yaml", read(t, released+"outbox-relay/values.yaml"))
	compare("pair", everyKind, podSettings)
}

func TestTheChartPassesHelmLintWithoutWarnings(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"lint", "--strict", chart}, {"lint", "--strict", chart, asPair}} {
		out, err := helm(t, os.DevNull, args...).CombinedOutput()
		if err != nil || regexp.MustCompile(`(?i)symbolic link|warn`).Match(out) {
			t.Errorf("helm %q: %v:\n%s", args, err, out)
		}
	}
}

func TestTheChartListsTheMissingKeysOfTheConfiguration(t *testing.T) {
	t.Parallel()
	for config, want := range map[string]string{
		`{}`: "set config.name, config.kafka, config.source, config.tables;",

		`{"name": "a", "kafka": {}, "source": {}}`:                    "set config.tables;",
		`{"name": "a", "kafka": {}, "sources": [{"tables": []}, {}]}`: "set config.tables;",
		`{"name": "a", "kafka": {}, "sources": [{"tables": []}]}`:     "kind: Deployment",
	} {
		out, _ := helm(t, os.DevNull, "template", "orders", chart, "--set-json=config="+config).CombinedOutput()
		contains(t, string(out), want)
	}
}

func TestTheChartsServiceAccount(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		set              string
		used             any // the name in the pods
		created, mounted bool
	}{
		{set: "serviceAccount.create=false"},
		{set: "serviceAccount.name=mine", used: "mine"},
		{set: "serviceAccount.name=mine,serviceAccount.automount=true", used: "mine", mounted: true},
		{set: "serviceAccount.create=true", used: "orders-relay", created: true},
		{set: "serviceAccount.create=true,serviceAccount.name=mine", used: "mine", created: true},
		{set: "serviceAccount.create=true,serviceAccountName=mine", used: "mine", created: true},
	} {
		t.Run(c.set, func(t *testing.T) {
			text := output(t, render(t, inGroups, "--set=job.args={status},job.group=a",
				"--set=serviceAccount.annotations.role=relay", "--set", c.set))
			objects := parseObjects(t, text)
			for _, name := range []string{"Deployment/orders-relay-b", "Job/orders-relay-job"} {
				expectField(t, objects[name], "spec.template.spec.serviceAccountName", c.used)
				expectField(t, objects[name], "spec.template.spec.automountServiceAccountToken", c.mounted)
			}

			if c.created {
				expectField(t, objects["ServiceAccount/"+c.used.(string)], "metadata.annotations.role", "relay")
			} else if strings.Contains(text, "kind: ServiceAccount") {
				t.Error("an account is created")
			}
		})
	}
}

func TestCommonLabelsAreOnEveryObjectButInNoSelector(t *testing.T) {
	t.Parallel()
	const (
		own    = "--set=serviceAccount.create=true,podLabels.tier=pod,podMonitor.labels.tier=monitor"
		common = `--set-json=commonLabels={"team": "shop", "tier": "common", "app.kubernetes.io/name": "other"}`
	)
	for _, flags := range [][]string{{everyKind, own}, {everyKind, own, asPair}} {
		before, after := renderObjects(t, flags...), renderObjects(t, append(flags, common)...)
		for name, object := range after {
			expectField(t, object, "metadata.labels.team", "shop")
			for _, selector := range []string{"spec.selector", "spec.podSelector", "spec.template.spec.affinity"} {
				expectField(t, object, selector, field(before[name], selector))
			}
		}

		expectField(t, after["PodMonitor/orders-relay"], "metadata.labels.tier", "monitor")
		for _, name := range []string{"Deployment/orders-relay", "Job/orders-relay-job"} {
			const labels = "spec.template.metadata.labels"
			want := field(before[name], labels).(tree)
			want["team"] = "shop"
			expectField(t, after[name], labels, want)
		}
	}
}

func TestEachDeploymentTakesItsAnnotations(t *testing.T) {
	t.Parallel()
	plain := renderObjects(t, inGroups)
	annotated := renderObjects(t, inGroups, `--set-json=deploymentAnnotations={"reloader.stakater.com/auto": "true"}`)
	for _, group := range []string{"a", "b", "c"} {
		name := "Deployment/orders-relay-" + group
		expectField(t, annotated[name], "metadata.annotations", tree{"reloader.stakater.com/auto": "true"})
		expectField(t, annotated[name], "spec", plain[name]["spec"]) // no pod is replaced
	}
}

func TestNameOverridesRenameEveryObjectAndReference(t *testing.T) {
	t.Parallel()
	const account = "--set=serviceAccount.create=true"
	usual := output(t, render(t, everyKind, account))
	for set, renames := range map[string][]string{
		"fullnameOverride=events": {"orders-relay", "events"},
		"nameOverride=outbox":     {"orders-relay", "orders-outbox", "io/name: outbox-relay", "io/name: outbox"},
	} {
		got, want := renderObjects(t, everyKind, account, "--set", set), parseObjects(t, replace(t, usual, renames...))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s renders\n%v\nwant\n%v", set, got, want)
		}
	}
}

func TestPodsTakeEnvFromAndSpreadConstraints(t *testing.T) {
	t.Parallel()
	objects := renderObjects(t, inGroups, "--set=job.args={status},job.group=a,envFrom[0].secretRef.name=passwords",
		`--set-json=topologySpreadConstraints=[{"maxSkew": 1}, {"labelSelector": {"matchLabels": {"app": "shop"}}}]`)
	for _, name := range []string{"Deployment/orders-relay-b", "Job/orders-relay-job"} {
		container := field(objects[name], "spec.template.spec.containers").([]any)[0].(tree)
		expectField(t, container, "envFrom", []any{tree{"secretRef": tree{"name": "passwords"}}})
	}

	for _, group := range []string{"a", "b"} {
		deployment := objects["Deployment/orders-relay-"+group]
		expectField(t, deployment, "spec.template.spec.topologySpreadConstraints", []any{
			tree{"maxSkew": 1, "labelSelector": field(deployment, "spec.selector")},
			tree{"labelSelector": tree{"matchLabels": tree{"app": "shop"}}},
		})
	}
}

// A relay that cannot start has no container in which "kubectl exec" could run.
func TestTheChartsNotesAndPagesBeginWithTheLog(t *testing.T) {
	t.Parallel()
	_, notes, _ := strings.Cut(output(t, helm(t, os.DevNull, "install", "orders", chart, asPair, "--dry-run=client")),
		"NOTES:")
	for _, text := range []string{notes, read(t, chart+"/README.md"), read(t, repository+"/docs/run/deploy.md")} {
		first := regexp.MustCompile(`kubectl (-n \S+ )?(logs|exec|port-forward) .*`).FindString(text)
		contains(t, first, "logs deploy/orders-relay")
	}
}
