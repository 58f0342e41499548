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

// The last release names these in its messages and in the configurations that it writes. Its alerts and problem codes
// are anchors of the runbook, which their own tests require.
func TestReleasedLinksResolve(t *testing.T) {
	t.Parallel()
	const released = `adopt/debezium.md adopt/existing-table.md build/formats.md build/rules.md
		build/rules.md#from-a-list-to-a-pattern build/table.md fix/halts.md fix/halts.md#rows-without-all-columns
		fix/poison-rows.md reference/checkpoints.md reference/servers.md#vitess run/binlog-backups.md run/cleanup.md
		run/deploy.md run/monitor.md run/moving.md run/polling.md run/security.md run/sources.md runbook.md
		run/audit.md run/audit.md#what-the-audit-covers adopt/debezium.md#avro-and-protobuf reference/servers.md
		reference/servers.md#what-is-tested run/kerberos.md run/managed.md run/sources.md#adding-a-large-table
		start/tutorial.md adopt/frameworks.md run/checklist.md reference/checkpoints.md#switching-to-gtids`
	for link := range strings.FieldsSeq(released) {
		page, anchor, _ := strings.Cut(link, "#")
		if !resolves(t, path.Join("docs", page), anchor) {
			t.Errorf("the released link %s is broken", link)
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

// The packages ship the manual without the design notes, so a step or a rare case that is only in a design note is out
// of an operator's reach. A page may therefore refer to a design note only for background, on a line that says so.
func TestTheManualUsesDesignNotesOnlyForBackground(t *testing.T) {
	t.Parallel()
	for _, name := range sourceFiles(t, ".md") {
		packaged := strings.HasPrefix(name, "docs/") ||
			slices.Contains([]string{"README.md", "CHANGELOG.md", "SECURITY.md"}, name)
		if !packaged {
			continue
		}

		for i, line := range strings.Split(readPage(t, name), "\n") {
			if strings.Contains(line, "DESIGN.md") && !strings.Contains(strings.ToLower(line), "for background") {
				t.Errorf(`%s:%d refers to a design note, which the packages do not ship. Move the text into the `+
					`manual, or write "for background" on that line if users can do without it`, name, i+1)
			}
		}
	}
}
