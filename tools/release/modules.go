package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// stdlib is the name under which vulnerability scanners know Go's standard library.
const stdlib = "stdlib"

// module is a dependency that is linked into the relay.
type module struct {
	Path, Version, Dir, Sum string

	notices map[string]string // texts, by path in the module
}

// linkedModules returns the modules in the binary of any platform, sorted by path.
func linkedModules() ([]*module, error) {
	modules := map[string]*module{}
	for _, goos := range []string{"linux", "darwin"} {
		for _, arch := range architectures {
			if err := addModules(modules, goos, arch); err != nil {
				return nil, err
			}
		}
	}
	return slices.SortedFunc(maps.Values(modules), func(a, b *module) int { return strings.Compare(a.Path, b.Path) }), nil
}

func addModules(modules map[string]*module, goos, arch string) error {
	list := exec.Command("go", "list", "-deps", "-json=Dir,Root,Module", "./cmd/outbox-relay")
	list.Env, list.Stderr = append(os.Environ(), "GOOS="+goos, "GOARCH="+arch, "CGO_ENABLED=0"), os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var pkg struct {
			Dir, Root string
			Module    *module
		}
		if err := decoder.Decode(&pkg); err != nil {
			return err
		}
		if pkg.Module == nil {
			pkg.Dir, pkg.Module = pkg.Root, standardLibrary(pkg.Root)
		}
		if pkg.Module.Path == project {
			continue
		}
		if modules[pkg.Module.Path] == nil {
			modules[pkg.Module.Path], pkg.Module.notices = pkg.Module, map[string]string{}
		}
		if err := modules[pkg.Module.Path].addNotices(pkg.Dir); err != nil {
			return err
		}
	}
	return nil
}

func standardLibrary(goroot string) *module {
	m := &module{Path: stdlib, Version: "v" + strings.TrimPrefix(runtime.Version(), "go"), Dir: goroot}
	if _, err := os.Stat(filepath.Join(goroot, "LICENSE")); errors.Is(err, fs.ErrNotExist) {
		// Some distributions move the file. The vendored copy has the same text.
		m.Dir = filepath.Join(goroot, "src/vendor/golang.org/x/net")
	}
	return m
}

var noticeName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([-_][\w-]+)?(\.txt|\.md)?$`)

// addNotices reads the licences and notices of the module's root, and of each directory from there down to dir.
func (m *module) addNotices(dir string) error {
	rel, err := filepath.Rel(m.Dir, dir)
	if err != nil || !filepath.IsLocal(rel) {
		rel = "."
	}
	for ; ; rel = filepath.Dir(rel) {
		entries, err := os.ReadDir(filepath.Join(m.Dir, rel))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if name := filepath.Join(rel, e.Name()); !e.IsDir() && noticeName.MatchString(e.Name()) && m.notices[name] == "" {
				text, err := os.ReadFile(filepath.Join(m.Dir, name))
				if err != nil {
					return err
				}
				m.notices[name] = string(text)
			}
		}
		if rel == "." {
			return nil
		}
	}
}

// licencePhrases identify the licences that the relay's dependencies may have.
var licencePhrases = map[string]string{
	"Apache-2.0":   "apache license version 2.0",
	"BSD-2-Clause": "redistributions in binary form must reproduce",
	"BSD-3-Clause": "be used to endorse or promote products",
	"ISC":          "distribute this software for any purpose with or without fee",
	"MIT":          "permission is hereby granted free of charge",
	"MPL-2.0":      "mozilla public license version 2.0",
}

// licences returns the SPDX ids of the module's texts. It fails if it finds none, so that a person looks.
func (m *module) licences() ([]string, error) {
	found := map[string]bool{}
	for text := range maps.Values(m.notices) {
		words := strings.Join(strings.Fields(strings.ReplaceAll(strings.ToLower(text), ",", " ")), " ")
		for id, phrase := range licencePhrases {
			threeClauses := id == "BSD-2-Clause" && strings.Contains(words, licencePhrases["BSD-3-Clause"])
			if strings.Contains(words, phrase) && !threeClauses {
				found[id] = true
			}
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no known licence; read it in %s, and add it to licencePhrases", m.Path, m.Dir)
	}
	return slices.Sorted(maps.Keys(found)), nil
}
