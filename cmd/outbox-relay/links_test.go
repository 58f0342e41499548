package main

import (
	"cmp"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	fencedCode   = regexp.MustCompile("(?s)```.*?```")
	pageHeading  = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInAnchor  = regexp.MustCompile(`[^\w -]`)
	relativeLink = regexp.MustCompile(`\]\(([^):# ]*)(?:#([^)]+))?\)`)
	namedPage    = regexp.MustCompile(`\b(docs/[\w/-]+\.md)(?:#([\w-]+))?`)
)

// sourceFiles returns the repository's files that have one of the extensions, without build output and test data.
func sourceFiles(t *testing.T, extensions ...string) (names []string) {
	t.Helper()
	skipped := []string{".git", ".pytest_cache", ".venv", "bin", "dist", "node_modules", "testdata"}
	err := fs.WalkDir(os.DirFS(repository), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(skipped, entry.Name()):
			return fs.SkipDir
		case entry.Type().IsRegular() && slices.Contains(extensions, path.Ext(name)):
			names = append(names, name)
		}
		return nil
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("no %v files: %v", extensions, err)
	}
	return names
}

// resolves reports whether the file exists and, if there is an anchor, has exactly one heading or `<a id>`
// for it.
func resolves(t *testing.T, name, anchor string) bool {
	t.Helper()
	_, err := os.Stat(path.Join(repository, name))
	if err != nil || anchor == "" {
		return err == nil
	}
	text := fencedCode.ReplaceAllString(readPage(t, name), "")
	headings := strings.Count(text, `<a id="`+anchor+`">`)
	for _, m := range pageHeading.FindAllStringSubmatch(text, -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			headings++
		}
	}
	return headings == 1
}

func TestLinksResolve(t *testing.T) {
	t.Parallel()
	for _, name := range sourceFiles(t, ".md") {
		for _, m := range relativeLink.FindAllStringSubmatch(fencedCode.ReplaceAllString(readPage(t, name), ""), -1) {
			target := path.Join(path.Dir(name), cmp.Or(m[1], path.Base(name)))
			if !resolves(t, target, m[2]) {
				t.Errorf("%s: broken or ambiguous link %s", name, m[0][1:])
			}
		}
	}
}

func TestPagesNamedInMessagesAndAlertsExist(t *testing.T) {
	t.Parallel()
	names := sourceFiles(t, ".go", ".md", ".yaml", ".yml", ".json", ".html", ".js", ".tpl", ".txt", ".service", ".sh")
	for _, name := range append(names, "Makefile") {
		for _, m := range namedPage.FindAllStringSubmatch(readPage(t, name), -1) {
			if !resolves(t, m[1], m[2]) {
				t.Errorf("%s names %s, which does not exist", name, m[0])
			}
		}
	}
}

// Earlier releases and users' own runbooks link to these sections, some of which are on other pages now.
func TestReleasedAnchorsResolve(t *testing.T) {
	t.Parallel()
	released := map[string]string{
		"docs/fix/halts.md": `halts-stalls-and-poison halts reasons fixes-that-lose-nothing the-binlog-may-lack-rows
			the-position-does-not-fit-the-server what-skip-does when-the-relay-exits-at-a-halt a-missing-checkpoint
			fields-in-status a-stalled-topic skip-the-waiting-rows how-long-it-can-last
			what-a-stall-means-for-other-topics other-modes poison-rows list-redrive-and-discard poison-reasons
			failed-rows rows-without-all-columns parked-keys format`,
		"docs/fix/missing-rows.md": `missing-rows possible-losses reasons recover-from-a-purge verify-trace-and-replay
			selecting-rows verify repair what-is-covered before-you-repair trace replay cost binlog-backups
			keep-a-backup when-a-file-is-unusable`,
	}
	for page, anchors := range released {
		for anchor := range strings.FieldsSeq(anchors) {
			if !resolves(t, page, anchor) {
				t.Errorf("%s has lost the anchor %s", page, anchor)
			}
		}
	}
}

func TestTheIndexListsEveryPage(t *testing.T) {
	t.Parallel()
	index := readPage(t, "docs/README.md")
	for _, name := range sourceFiles(t, ".md") {
		page, inManual := strings.CutPrefix(name, "docs/")
		if inManual && page != "README.md" && !strings.Contains(index, "]("+page+")") {
			t.Errorf("the index lacks %s", name)
		}
	}
}
