package golden

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"
	"strings"
)

// Unavailable stands in a sample for a message that only a function that talks to a server can create. Follow such a
// sample with [Section.Wording].
const Unavailable = "<see the wording below>"

// Wording adds the phrases in the source code of a function that cannot run without a server. dir is the directory of
// its package, relative to the module. Prefer [Section.Sample], which shows the whole message.
func (s *Section) Wording(dir, function string) {
	s.t.Helper()
	names, err := filepath.Glob(filepath.Join(root(s.t), dir, "*.go"))
	must(s.t, err)

	var phrases []string
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		must(s.t, err)
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok && f.Name.Name == function {
				phrases = append(phrases, phrasesIn(f)...)
			}
		}
	}
	if len(phrases) == 0 {
		s.t.Errorf("%s has no function %s that contains a message", dir, function)
	}
	fmt.Fprintf(&s.text, "\nThe wording in %s (%s):\n  | %s\n", function, dir, strings.Join(phrases, "\n  | "))
}

// phrasesIn returns the strings of several words in a function.
func phrasesIn(f *ast.FuncDecl) (phrases []string) {
	ast.Inspect(f, func(n ast.Node) bool {
		text := textOf(n)
		isPhrase := strings.Contains(strings.TrimSpace(text), " ")
		if isPhrase {
			phrases = append(phrases, strings.TrimSpace(text))
		}
		return !isPhrase
	})
	return phrases
}

// textOf returns the text of a string literal or of a concatenation, with … for each part that is not a literal.
func textOf(n ast.Node) string {
	if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return textOf(sum.X) + textOf(sum.Y)
	}
	if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ := strconv.Unquote(literal.Value) // the parser has checked it
		return text
	}
	return "…"
}
