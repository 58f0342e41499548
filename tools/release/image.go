package main

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// These, and imageConfig, repeat the Dockerfile. A test compares them.
const (
	user     = 65532
	binary   = "/usr/local/bin/outbox-relay"
	stateDir = "/var/lib/outbox-relay"
)

var architectures = []string{"amd64", "arm64"}

func (r release) imageConfig() v1.Config {
	return v1.Config{
		User: fmt.Sprintf("%d:%[1]d", user), WorkingDir: stateDir,
		Env:          []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, // Docker's default
		Volumes:      map[string]struct{}{stateDir: {}},
		ExposedPorts: map[string]struct{}{"9733/tcp": {}},
		Entrypoint:   []string{binary}, Cmd: []string{"run"},
		Healthcheck: &v1.HealthConfig{
			Test:     []string{"CMD", binary, "status", "--live"},
			Interval: 10 * time.Second, Timeout: 5 * time.Second, StartPeriod: 30 * time.Second,
		},
		Labels: map[string]string{
			"org.opencontainers.image.title": project, "org.opencontainers.image.licenses": "Apache-2.0",
			"org.opencontainers.image.version": r.version, "org.opencontainers.image.revision": r.commit,
		},
	}
}

// writeImage writes an OCI archive that holds one index with an image for each architecture.
func (r release) writeImage(dir, out string) error {
	var index v1.ImageIndex = empty.Index
	for _, arch := range architectures {
		image, err := r.image(dir, arch)
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add: image, Platform: &v1.Platform{OS: "linux", Architecture: arch},
		})
	}
	tmp, err := os.MkdirTemp("", "outbox-relay-image-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }()
	store, err := layout.Write(tmp, empty.Index)
	if err != nil {
		return err
	}
	tag := strings.ReplaceAll(strings.TrimPrefix(r.version, "v"), "+", "_")
	name := layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": project + ":" + tag,
		"io.containerd.image.name":          "docker.io/library/" + project + ":" + tag, // the same name in full
	})
	if err := store.AppendIndex(index, name); err != nil {
		return err
	}
	a, root := newArchive(r.date), os.DirFS(tmp)
	err = fs.WalkDir(root, ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			a.copy(name, 0o644, filepath.Join(tmp, name))
		}
		return err
	})
	data, closeErr := a.close()
	digest, digestErr := index.Digest()
	if err := errors.Join(err, closeErr, digestErr); err != nil {
		return err
	}
	fmt.Fprintf(os.Stdout, "%s: tag %s, digest %s\n", out, tag, digest)
	return os.WriteFile(out, data, 0o644)
}

func (r release) image(dir, arch string) (v1.Image, error) {
	a := newArchive(r.date)
	a.dir("tmp", 0o1777, 0)
	a.dir(stateDir[1:], 0o755, user)
	a.file("etc/ssl/certs/ca-certificates.crt", 0o644, rootCertificates())
	a.copy("usr/share/doc/outbox-relay/LICENSE", 0o644, "LICENSE")
	a.copy("usr/share/doc/outbox-relay/"+noticesFile, 0o644, filepath.Join(dir, noticesFile))
	a.copy(binary[1:], 0o755, filepath.Join(dir, "linux-"+arch))
	data, err := a.close()
	if err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	created := v1.Time{Time: r.date}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS: "linux", Architecture: arch, Created: created, Config: r.imageConfig(), RootFS: v1.RootFS{Type: "layers"},
	})
	if err != nil {
		return nil, err
	}
	return mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created}})
}

// rootCertificates returns Mozilla's roots, apart from those with constraints that PEM cannot express.
func rootCertificates() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}
