package sandbox

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// condaPackages maps programs to the conda-forge packages that have them.
var condaPackages = map[string]string{
	"actionlint":              "actionlint=1.7.12",
	"docker-compose":          "docker-compose=5.5.1",
	"etcd":                    "etcd=3.4.16",
	"goreleaser":              "goreleaser=2.11.2",
	"helm":                    "kubernetes-helm=4.2.0",
	"kube-apiserver":          "kubernetes-server=1.34.3",
	"kube-controller-manager": "kubernetes-server=1.34.3",
	"kube-scheduler":          "kubernetes-server=1.34.3",
}

// Program returns the path of a deployment tool, such as helm or promtool, which is fetched into the cache on first
// use. A tool that is not available is handled as by Require.
func Program(tb TB, name string) string {
	tb.Helper()
	NeedServers(tb)
	find := prometheusProgram
	if condaPackages[name] != "" {
		find = condaProgram
	} else if name != "prometheus" && name != "promtool" {
		tb.Fatalf("sandbox: unknown program %q", name)
	}
	path, err := find(context.Background(), name)
	Require(tb, err)
	return path
}

func condaProgram(ctx context.Context, name string) (string, error) {
	spec := condaPackages[name]
	dir, err := cached(ctx, strings.ReplaceAll(spec, "=", "-")+"-1", sayOnStderr, func(dir string) error {
		if _, err := exec.LookPath("micromamba"); err != nil {
			return &MissingError{Need: "micromamba", For: "fetching " + name, Remedy: "install micromamba"}
		}
		// Concurrent installations would compete for micromamba's package cache.
		unlock, err := lockFile(ctx, filepath.Join(filepath.Dir(dir), "micromamba.lock"), nil)
		if err != nil {
			return err
		}
		defer unlock()
		sayOnStderr("fetching " + spec + " from conda-forge")
		_, err = runTool(ctx, exec.Command("micromamba", "create", "--yes", "--quiet", "--prefix",
			filepath.Join(dir, "env"), "--override-channels", "--channel", "conda-forge", spec))
		return err
	})
	return filepath.Join(dir, "env/bin", name), err
}

func prometheusProgram(ctx context.Context, name string) (string, error) {
	dir, err := cached(ctx, "prometheus-1", sayOnStderr, func(dir string) error {
		sayOnStderr("fetching Prometheus with apt-get")
		return unpackPackages(ctx, dir, hostRelease, []string{"prometheus", "promtool"}, []string{"prometheus"})
	})
	return filepath.Join(dir, "usr/bin", name), err
}

// NewestPromtool is Program for the promtool of Debian sid, which has the ranges of Prometheus 3. On Ubuntu it is that
// of the host's release.
func NewestPromtool(tb TB) string {
	tb.Helper()
	NeedServers(tb)
	ctx := context.Background()
	root, err := cached(ctx, "promtool-newest-1", sayOnStderr, func(dir string) error {
		sayOnStderr("fetching promtool with apt-get")
		return unpackPackages(ctx, dir, mysqlRelease, []string{"promtool"}, []string{"prometheus"})
	})
	Require(tb, err)

	argv, err := throughLoader(root, "usr/bin/promtool")
	Require(tb, err)
	return script(tb, "promtool", argv)
}

// ReserveAddr returns a free loopback address that no other sandbox takes until the test ends.
func ReserveAddr(tb TB) string {
	tb.Helper()
	p, err := reservePort()
	Require(tb, err)
	tb.Cleanup(p.release)
	return p.addr()
}

// RunServer starts cmd and polls ready until it returns nil. The process is killed when the test ends, and the end of
// its output is shown if the test failed.
func RunServer(tb TB, cmd *exec.Cmd, ready func(context.Context) error) {
	tb.Helper()
	name := filepath.Base(cmd.Path)
	dir, err := newFolder(name)
	Require(tb, err)
	tb.Cleanup(func() { _ = removeFolder(dir) })
	p, err := StartProcess(name, cmd, filepath.Join(dir, "log"))
	Require(tb, err)
	tb.Cleanup(func() {
		p.Kill()
		if tb.Failed() {
			tb.Logf("the end of the log of %s:\n%s", name, tail(p.output(), 15))
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	Require(tb, p.Await(ctx, ready))
}
