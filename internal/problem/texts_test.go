package problem_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
)

// sentenceOf has, for each function that makes a problem or a step, the place of the argument that is a sentence.
var sentenceOf = map[string]int{"Do": 0, "Hint": 0, "Run": 1, "New": 1}

// A command in a sentence lacks the flags of the run, and cannot be copied as a line.
var command = regexp.MustCompile(`outbox-relay [a-z]|kafka-[a-z]+\.sh|\brun [A-Z]{3}`)

func TestNoSentenceHasACommand(t *testing.T) {
	t.Parallel()
	files, sentences := token.NewFileSet(), 0
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			if text, ok := sentence(node); ok {
				sentences++
				if command.MatchString(text) {
					t.Errorf("%s: %s", files.Position(node.Pos()), text)
				}
			}
		}
		return nil
	})
	if err != nil || sentences < 150 {
		t.Errorf("found %d sentences: %v", sentences, err)
	}
}

// sentence returns the literal parts of the sentence in a call of this package.
func sentence(node ast.Node) (text string, ok bool) {
	call, ok := node.(*ast.CallExpr)
	if !ok {
		return "", false
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return "", false
	}
	place, known := sentenceOf[function.Sel.Name]
	if name, ok := function.X.(*ast.Ident); !ok || name.Name != "problem" || !known {
		return "", false
	}
	for part := range ast.Preorder(call.Args[place]) {
		if literal, ok := part.(*ast.BasicLit); ok {
			text += strings.Trim(literal.Value, "\"`")
		}
	}
	return text, true
}

func TestAScreenShowsOneWayOut(t *testing.T) {
	t.Parallel()
	run := func(kind problem.Kind, command string) problem.Step { return problem.Run(kind, "run", command) }
	for code, c := range map[problem.Code]struct {
		steps problem.Steps
		want  []string
	}{
		problem.PossibleLoss: {
			problem.Steps{run(problem.Find, "verify"), run(problem.Publish, "repair"), run(problem.Finish, "dismiss")},
			[]string{"outbox-relay fix id"},
		},
		problem.RowsUpdated: {
			problem.Steps{run(problem.Publish, "repair"), run(problem.GiveUp, "dismiss")},
			[]string{"outbox-relay fix id", "dismiss"},
		},
		problem.PoisonRow: {
			problem.Steps{run(problem.Fix, "change"), run(problem.GiveUp, "skip").Restarting()},
			[]string{"change", "outbox-relay fix id --give-up"},
		},
	} {
		p := problem.Problem{ID: "id", Code: code, Steps: c.steps}.WithFix(func(command string) string { return command })
		var shown []string
		for _, step := range p.Steps.Shown() {
			shown = append(shown, step.Command)
		}
		if !slices.Equal(shown, c.want) || len(p.Steps) != len(c.steps)+1 {
			t.Errorf("%s shows %q of %s", code, shown, p.Steps.Line())
		}
	}
}

func TestARowThatOnlyItsTableHasWholeShowsOneWayToPublishIt(t *testing.T) {
	t.Parallel()
	p := problem.Problem{ID: "id", Code: problem.PoisonRow, Countable: true, Steps: problem.Steps{
		problem.Run(problem.Fix, "run", "change"),
		problem.Run(problem.Publish, "skip it and then run", "repair").Restarting(),
		problem.Run(problem.GiveUp, "run", "skip").Restarting(),
	}}
	p.Rows.FirstIDs = []string{"2"}

	var shown []string
	for _, step := range p.WithFix(func(command string) string { return command }).Steps.Shown() {
		shown = append(shown, strings.TrimPrefix(step.Command, "outbox-relay "))
	}
	if want := []string{"change", "fix id", "fix id --give-up", "fix id --give-up --all"}; !slices.Equal(shown, want) {
		t.Errorf("the screen shows %q, want %q", shown, want)
	}
}

func TestAHaltAtTooManyParkedKeysShowsItsRemedyFirst(t *testing.T) {
	t.Parallel()
	p := problem.Problem{ID: "id", Code: problem.PoisonRow, Reason: "parked", Steps: problem.Steps{
		problem.Run(problem.Publish, "run", "redrive"), problem.Restart, problem.Run(problem.GiveUp, "run", "skip"),
	}}
	p.Rows.FirstIDs = []string{"2"}

	var shown []string
	for _, step := range p.WithFix(func(command string) string { return command }).Steps.Shown() {
		shown = append(shown, strings.TrimPrefix(step.Command, "outbox-relay "))
	}
	if want := []string{"redrive", "", "fix id --give-up"}; !slices.Equal(shown, want) {
		t.Errorf("the screen shows %q, want %q", shown, want)
	}
}

func TestAWrongValueIsCorrectedBeforeTheRulesAreChanged(t *testing.T) {
	t.Parallel()
	const correctRow, changeRules = "outbox-relay fix id", "change"
	for reason, first := range map[string]string{
		"null_key": correctRow, "null_value": correctRow, "null_topic": correctRow, "null_in_template": correctRow,
		"invalid_topic": correctRow, "invalid_headers": correctRow,
		"unmatched": changeRules, "row_too_large": changeRules, "too_large": changeRules,
	} {
		p := problem.Problem{ID: "id", Code: problem.PoisonRow, Reason: reason, Steps: problem.Steps{
			problem.Run(problem.Fix, "run", changeRules), problem.Run(problem.GiveUp, "run", "skip"),
		}}
		p.Rows.FirstIDs = []string{"2"}

		shown := p.WithFix(func(command string) string { return command }).Steps.Shown()
		if len(shown) != 3 || shown[0].Command != first || strings.HasPrefix(shown[0].Text, "or") {
			t.Errorf("%s: the screen shows %s", reason, shown.Line())
		}
	}
}
