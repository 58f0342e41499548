package main

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

const manualDir = "docs"

// relativeLink matches a Markdown link to another file. Its groups are the text and the path without an anchor.
var relativeLink = regexp.MustCompile(`\[([^\[\]]+)\]\(([^):# ]+)(?:#[^)]*)?\)`)

// writeManual replaces dir with a copy of the manual. The deb and the rpm do not contain the rest of the repository,
// so each link that leaves the manual becomes plain text which names the file.
func writeManual(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.CopyFS(dir, os.DirFS(manualDir)); err != nil {
		return err
	}

	return fs.WalkDir(os.DirFS(manualDir), ".", func(page string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(page) != ".md" {
			return err
		}
		file := filepath.Join(dir, page)
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		return os.WriteFile(file, []byte(withoutOutsideLinks(page, string(text))), 0o644)
	})
}

func withoutOutsideLinks(page, text string) string {
	return relativeLink.ReplaceAllStringFunc(text, func(link string) string {
		parts := relativeLink.FindStringSubmatch(link)
		target := path.Join(manualDir, path.Dir(page), parts[2])
		if strings.HasPrefix(target, manualDir+"/") {
			return link
		}
		return parts[1] + " (`" + target + "` in the source repository)"
	})
}
