package deploytest

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

var releaseTargets = flag.String("release", "", "run TestRelease for these GoReleaser targets, or all")

func TestRelease(t *testing.T) {
	if *releaseTargets == "" {
		t.Skip(`it compiles the relay for several platforms; run "make test-release"`)
	}
	first, second := newClone(t), newClone(t)
	second.run(t, "git", "checkout", "--quiet", first.run(t, "git", "rev-parse", "HEAD"))
	second.run(t, "sh", "-c", "git ls-files -z | xargs -0 touch -h -d 2001-02-03 && chmod -R go= .")
	var sums []string
	for i, c := range []clone{first, second} {
		c.run(t, "git", "update-ref", "refs/tags/v1.2.3", "HEAD")
		if *releaseTargets != "all" {
			c.env = append(c.env, "TARGETS="+*releaseTargets)
		}
		c.env = append(c.env, "GOFLAGS=-buildvcs=true") // the flags of a real release
		c.run(t, "sh", "-c", []string{"umask 022; ", "umask 077; TZ=Asia/Tokyo "}[i]+`make dist image GORELEASER="$0"`,
			sandbox.Program(t, "goreleaser"))
		sums = append(sums, c.run(t, "sh", "-c", "cat dist/checksums.txt && sha256sum bin/outbox-relay-image.tar"))
	}
	t.Log("\n" + sums[0])
	if sums[0] != sums[1] {
		t.Errorf("the second build differs:\n%s", sums[1])
	}

	images := readImages(t, first.dir+"/bin/outbox-relay-image.tar")
	for _, arch := range []string{"amd64", "arm64"} {
		info, err := buildinfo.ReadFile(images[arch].root + images[arch].Config.Entrypoint[0])
		must(t, err)
		contains(t, info.String(), "GOARCH="+arch, "GOOS=linux", "CGO_ENABLED=0", "-trimpath=true")
		images[arch].expectDockerfile(t)
	}
	t.Run("chroot", images[runtime.GOARCH].expectRelaysOverTLS)
}

// image is one platform's configuration and unpacked layers.
type image struct {
	root         string
	Architecture string
	Config       struct {
		User, WorkingDir      string
		Env, Entrypoint, Cmd  []string
		Volumes, ExposedPorts map[string]struct{}
		Healthcheck           struct {
			Test                           []string
			Interval, Timeout, StartPeriod time.Duration
		}
	}
}

// readImages unpacks an OCI archive by the specification, without the library that wrote it.
func readImages(t *testing.T, archive string) map[string]*image {
	type descriptor struct{ Digest string }
	dir := t.TempDir()
	output(t, exec.Command("tar", "-xf", archive, "-C", dir))
	blob := func(d descriptor) string {
		path := dir + "/blobs/" + strings.Replace(d.Digest, ":", "/", 1)
		contains(t, fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(read(t, path)))), d.Digest)
		return path
	}
	manifest := func(path string) (m struct {
		Manifests, Layers []descriptor
		Config            descriptor
	}) {
		must(t, json.Unmarshal([]byte(read(t, path)), &m))
		return m
	}
	images := map[string]*image{}
	for _, d := range manifest(blob(manifest(dir + "/index.json").Manifests[0])).Manifests {
		m, i := manifest(blob(d)), &image{root: t.TempDir()}
		must(t, json.Unmarshal([]byte(read(t, blob(m.Config))), i))
		must(t, os.Chmod(i.root, 0o755))
		for _, layer := range m.Layers {
			output(t, exec.Command("tar", "-xzpf", blob(layer), "--numeric-owner", "-C", i.root))
		}
		images[i.Architecture] = i
	}
	return images
}

// expectDockerfile writes the configuration as instructions, and compares them with those of the Dockerfile.
func (i *image) expectDockerfile(t *testing.T) {
	list := func(words []string) string { return `["` + strings.Join(words, `", "`) + `"]` }
	keys := func(m map[string]struct{}) string { return strings.Join(slices.Sorted(maps.Keys(m)), " ") }
	c, h := i.Config, i.Config.Healthcheck
	got := []string{
		"USER " + c.User, "WORKDIR " + c.WorkingDir, "VOLUME " + keys(c.Volumes),
		"EXPOSE " + strings.TrimSuffix(keys(c.ExposedPorts), "/tcp"),
		fmt.Sprintf("HEALTHCHECK --interval=%v --timeout=%v --start-period=%v %s %s",
			h.Interval, h.Timeout, h.StartPeriod, h.Test[0], list(h.Test[1:])),
		"ENTRYPOINT " + list(c.Entrypoint), "CMD " + list(c.Cmd),
	}
	_, stage, _ := strings.Cut(read(t, repository+"/Dockerfile"), "FROM scratch\n")
	var want []string
	for line := range strings.SplitSeq(strings.TrimSpace(stage), "\n") {
		if words := strings.Fields(line); words[0] == "COPY" {
			_, err := os.Stat(i.root + words[len(words)-1])
			must(t, err)
		} else if words[0] != "#" {
			want = append(want, line)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the image has\n%s\nand the Dockerfile\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (i *image) expectRelaysOverTLS(t *testing.T) {
	if os.Geteuid() != 0 {
		sandbox.Require(t, &sandbox.MissingError{Need: "root", For: "chroot"})
	}
	authority := sandbox.NewAuthority(t, "image")
	certificate := authority.Issue(sandbox.CertificateOptions{Name: "broker"})
	kafka := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Listeners: map[string]sandbox.KafkaListener{"TLS": {Certificate: &certificate}},
	})
	o, addr := newOutboxOn(t, kafka), sandbox.ReserveAddr(t)
	config := replace(t, read(t, o.config(t)), "start: latest", "start: latest, tls: {mode: required}",
		kafka.Addrs()[0]+`"]`, kafka.ListenerAddrs("TLS")[0]+`"], tls: {mode: verify-identity}`)
	must(t, os.Chmod(write(t, i.root+"/etc/outbox-relay/outbox-relay.yaml", config+"http: {address: "+addr+"}"), 0o644))

	var user syscall.Credential
	_, err := fmt.Sscanf(i.Config.User, "%d:%d", &user.Uid, &user.Gid)
	must(t, err)
	inImage := func(argv []string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
		cmd.Dir, cmd.Env = i.Config.WorkingDir, i.Config.Env
		cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: i.root, Credential: &user, Pdeathsig: syscall.SIGKILL}
		return cmd
	}
	// The broker is trusted only once its authority is in the image's own list.
	report, _ := inImage(slices.Concat(i.Config.Entrypoint, []string{"check"})).CombinedOutput()
	contains(t, string(report), "authority")
	roots := i.root + "/etc/ssl/certs/ca-certificates.crt"
	if n := strings.Count(read(t, roots), "BEGIN CERTIFICATE"); n < 50 {
		t.Errorf("the image has %d root certificates", n)
	}
	write(t, roots, read(t, roots)+read(t, authority.CAFile()))

	relay := inImage(slices.Concat(i.Config.Entrypoint, i.Config.Cmd))
	relay.Stderr = t.Output()
	must(t, relay.Start())
	t.Cleanup(func() { relay.Wait() })
	sandbox.Eventually(t, "readiness", func() bool {
		_, err := body(http.Get("http://" + addr + "/readyz"))
		return err == nil
	})
	o.expectRelayed(t)
	output(t, inImage(i.Config.Healthcheck.Test[1:]))
	output(t, inImage(slices.Concat(i.Config.Entrypoint, []string{"pause"})))
	must(t, relay.Process.Signal(syscall.SIGTERM))
	must(t, relay.Wait())
	contains(t, output(t, exec.Command("stat", "-c", "%u:%g", i.root+i.Config.WorkingDir+"/outbox-relay.checkpoint")),
		i.Config.User)
}
