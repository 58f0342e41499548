package main

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// relativeLink matches a Markdown link to another file. Its groups are the text, the path and the anchor.
var relativeLink = regexp.MustCompile(`\[([^\[\]]+)\]\(([^):# ]+)(#[^)]*)?\)`)

// attachments is the directory of the manual for the files outside docs that its steps need.
const attachments = "docs/files"

// writeManual replaces dir with two copies of the manual: one for the deb and the rpm, and one for the tarball. No
// package contains the whole repository. So a linked file that a step needs is copied into the manual, and a link to
// any other file that is not shipped becomes text which names that file.
func writeManual(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}

	tarballPages := []string{"docs", "README.md", "CHANGELOG.md", "SECURITY.md"}
	return errors.Join(
		copyPages(filepath.Join(dir, "package"), []string{"docs"}),
		copyPages(filepath.Join(dir, "tarball"), tarballPages, "LICENSE", "deploy"),
	)
}

// manual is one copy of the manual.
type manual struct {
	dir      string
	shipped  []string        // the top-level files and directories that the package has
	attached map[string]bool // the files that have been copied to attachments
}

// copyPages copies the given files and directories into dir. The package has the paths in alsoShipped too.
func copyPages(dir string, pages []string, alsoShipped ...string) error {
	m := manual{dir: dir, shipped: slices.Concat(pages, alsoShipped), attached: map[string]bool{}}
	copyFile := func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return m.copy(file, file)
	}

	for _, root := range pages {
		if err := fs.WalkDir(os.DirFS("."), root, copyFile); err != nil {
			return err
		}
	}
	return nil
}

// copy writes a file of the repository to the path to, which is relative to m.dir.
func (m manual) copy(file, to string) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if path.Ext(file) == ".md" {
		if content, err = m.relink(content, file, to); err != nil {
			return err
		}
	}

	target := filepath.Join(m.dir, to)
	if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
		return err
	}
	return os.WriteFile(target, content, 0o644)
}

// relink returns the text of page with links that work from the path to. It attaches the files that those links need.
func (m manual) relink(text []byte, page, to string) (_ []byte, err error) {
	text = relativeLink.ReplaceAllFunc(text, func(link []byte) []byte {
		parts := relativeLink.FindStringSubmatch(string(link))
		label, target, anchor := parts[1], path.Join(path.Dir(page), parts[2]), parts[3]

		if top, _, _ := strings.Cut(target, "/"); !slices.Contains(m.shipped, top) {
			if !isNeededByAStep(target) {
				return []byte(label + " (`" + target + "` in the source repository)")
			}
			source := target
			if target = path.Join(attachments, source); !m.attached[source] {
				m.attached[source] = true
				err = errors.Join(err, m.copy(source, target))
			}
		}

		relative, relErr := filepath.Rel(path.Dir(to), target)
		err = errors.Join(err, relErr)
		return []byte("[" + label + "](" + relative + anchor + ")")
	})
	return text, err
}

// isNeededByAStep reports whether users install, apply or follow a file. The other files are background, or are of use
// only in a clone.
func isNeededByAStep(file string) bool {
	top, _, _ := strings.Cut(file, "/")
	isForUsers := slices.Contains([]string{"deploy", "kit", "CHANGELOG.md"}, top) && path.Base(file) != "DESIGN.md"
	return isForUsers && slices.Contains([]string{".md", ".yaml", ".json", ".sql", ".service"}, path.Ext(file))
}
