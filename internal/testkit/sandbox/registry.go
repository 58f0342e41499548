package sandbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

const (
	apicurioVersion        = "2.3.1.Final"
	confluentPythonVersion = "2.16.2"

	// RegistryPath is where a Registry serves Confluent's API.
	RegistryPath = "/apis/ccompat/v6"
)

// Registry is an Apicurio schema registry that keeps its data in memory.
type Registry struct {
	Addr    string
	writing sync.Mutex // its in-memory database does not serialize writers
}

// RunRegistry starts a registry, which is fetched with Maven on first use. It runs until the test ends.
func RunRegistry(tb TB) *Registry {
	tb.Helper()
	NeedServers(tb)
	ctx := context.Background()
	java, _, err := findJava(ctx, sayOnStderr)
	Require(tb, err)
	const id = "apicurio-registry-app"
	const name = id + "-" + apicurioVersion
	dir, err := cached(ctx, name+"-1", sayOnStderr, func(dir string) error {
		sayOnStderr("fetching Apicurio Registry with Maven (about 100 MB)")
		err := fetchArtifacts(ctx, dir, dir, sayOnStderr, artifact{
			group: "io.apicurio", id: id, version: apicurioVersion, kind: "tar.gz", classifier: "all",
		})
		if err != nil {
			return err
		}
		archive := filepath.Join(dir, name+"-all.tar.gz")
		_, err = runTool(ctx, exec.Command("tar", "-xzf", archive, "--no-same-owner", "-C", dir))
		return errors.Join(err, os.Remove(archive))
	})
	Require(tb, err)
	r := &Registry{Addr: ReserveAddr(tb)}
	host, port, _ := net.SplitHostPort(r.Addr)
	cmd := exec.Command(java, "-Xmx256m", quickJVM, "-Dquarkus.http.host="+host, "-Dquarkus.http.port="+port,
		"-jar", filepath.Join(dir, name+"-runner.jar"))
	RunServer(tb, cmd, func(ctx context.Context) error { return r.request(ctx, http.MethodGet, "/subjects", nil) })
	return r
}

// URL returns the base of Confluent's API.
func (r *Registry) URL() string { return "http://" + r.Addr + RegistryPath }

// Register adds a version to a subject. schemaType is AVRO, JSON or PROTOBUF.
func (r *Registry) Register(tb TB, subject, schemaType, schema string) {
	tb.Helper()
	body, err := json.Marshal(map[string]string{"schemaType": schemaType, "schema": schema})
	Require(tb, err)
	r.writing.Lock()
	defer r.writing.Unlock()
	Require(tb, r.request(context.Background(), http.MethodPost, "/subjects/"+url.PathEscape(subject)+"/versions", body))
}

func (r *Registry) request(ctx context.Context, method, path string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, method, r.URL()+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %.500s", method, path, resp.Status, text)
	}
	return err
}

// ConfluentPython returns a python3 command that can import Confluent's client, which pip fetches on first use.
func ConfluentPython(tb TB, args ...string) *exec.Cmd {
	tb.Helper()
	NeedServers(tb)
	ctx := context.Background()
	tag, err := exec.Command("python3", "-c", "import pip, sys; print(sys.implementation.cache_tag, end='')").Output()
	if err != nil {
		Require(tb, &MissingError{Need: "python3 with pip", For: "Confluent's client", Remedy: "install them"})
	}
	key := fmt.Sprintf("confluent-kafka-%s-%s-1", confluentPythonVersion, tag)
	dir, err := cached(ctx, key, sayOnStderr, func(dir string) error {
		sayOnStderr("fetching Confluent's Python client with pip")
		_, err := runTool(ctx, exec.Command("python3", "-m", "pip", "install", "--quiet", "--target", dir,
			"confluent-kafka[avro,json,protobuf]=="+confluentPythonVersion))
		return err
	})
	Require(tb, err)
	// -S hides the host's packages. The client would use an installed orjson, which rounds large integers.
	cmd := exec.Command("python3", append([]string{"-S"}, args...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+dir)
	return cmd
}
