package preflight

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem/checks"
)

func TestAnItemsCodeHasNoSubject(t *testing.T) {
	t.Parallel()
	for want, item := range map[string]Item{
		"source.replication_slave": {Area: "source db1:3306", Name: "REPLICATION SLAVE"},
		"kafka.topic":              {Area: "kafka", Name: "topic orders"},
		"kafka.topics":             {Area: "kafka", Name: "topics shop.{type}"},
		"kafka.checkpoint_topic":   {Area: "kafka", Name: "checkpoint topic c"},
		"checkpoint.source_start":  {Area: "checkpoint", Name: "source.start"},
		"rules.edited_rules":       {Area: "rules", Name: "any words", ID: checks.ID{Name: "edited rules of"}},
	} {
		if got := item.Code(); got != want {
			t.Errorf("%+v has the code %s, want %s", item, got, want)
		}
	}
}

func TestAnItemsJSONHasItsCode(t *testing.T) {
	t.Parallel()
	var got bytes.Buffer
	e := json.NewEncoder(&got)
	e.SetEscapeHTML(false)
	err := e.Encode(Report{Items: []Item{{Area: "kafka", Name: "topic a", State: OK, Detail: "<time>"}}})

	const want = `{"items":[{"code":"kafka.topic","area":"kafka","name":"topic a","state":"ok","detail":"<time>"}]}`
	if err != nil || strings.TrimSpace(got.String()) != want {
		t.Errorf("got %s, %v", &got, err)
	}
}

// Most items need a fault in a server, so this test finds their areas and names in the source code.
func TestTheReferenceListsTheCodeOfEveryItem(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reference/check.md")
	if err != nil {
		t.Fatal(err)
	}
	areas, names := map[string]bool{}, map[string]bool{}
	for _, row := range regexp.MustCompile(`(?m)^\| [^|]+`).FindAll(page, -1) {
		for _, code := range regexp.MustCompile("`(\\w+)\\.(\\w+)`").FindAllSubmatch(row, -1) {
			areas[string(code[1])], names[string(code[2])] = true, true
		}
	}

	p := readProgram(t)
	for field, documented := range map[string]map[string]bool{"Area": areas, "Name": names} {
		found := map[string]bool{}
		for _, e := range p.itemFields[field] {
			p.eachText(e, func(text string, at ast.Expr) {
				code := codeOf(text)
				found[code] = true
				if !documented[code] {
					t.Errorf("%s: the reference has no code with %q; a name must be constant, or start with one of "+
						"beforeSubject", p.files.Position(at.Pos()), code)
				}
			})
		}
		for _, code := range slices.Sorted(maps.Keys(documented)) {
			if !found[code] {
				t.Errorf("no item has %q in its code any more, which would break scripts", code)
			}
		}
	}
}

// program has the expressions that the module's code assigns to each variable, parameter and field.
type program struct {
	files      *token.FileSet
	info       types.Info
	syntax     map[string][]*ast.File // by import path
	packages   map[string]*types.Package
	assigned   map[types.Object][]ast.Expr
	itemFields map[string][]ast.Expr // what becomes the "Area" and the "Name" in a code
}

func readProgram(t *testing.T) *program {
	p := &program{
		files: token.NewFileSet(), syntax: map[string][]*ast.File{}, packages: map[string]*types.Package{},
		assigned: map[types.Object][]ast.Expr{}, itemFields: map[string][]ast.Expr{},
		info: types.Info{
			Types: map[ast.Expr]types.TypeAndValue{},
			Defs:  map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
		},
	}
	err := fs.WalkDir(os.DirFS("../../.."), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name()[0] == '.' || d.Name() == "testkit" || d.Name() == "examples"):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(p.files, filepath.Join("../../..", name), nil, parser.SkipObjectResolution)
		pkg := path.Join("outbox-relay", path.Dir(name))
		p.syntax[pkg] = append(p.syntax[pkg], file)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	for pkg, files := range p.syntax {
		if pkg == "outbox-relay/binlog" { // its own findings are for a running relay
			continue
		}
		_, _ = p.Import(pkg)
		for _, file := range files {
			for n := range ast.Preorder(file) {
				p.note(t, n)
			}
		}
	}
	return p
}

// Import checks the types of one of the module's packages. Other packages stay empty, which saves compiling them.
func (p *program) Import(pkg string) (*types.Package, error) {
	if p.syntax[pkg] == nil {
		return nil, fs.ErrNotExist
	}
	if p.packages[pkg] == nil {
		config := types.Config{Importer: p, Error: func(error) {}}
		p.packages[pkg], _ = config.Check(pkg, p.files, p.syntax[pkg], &p.info)
	}
	return p.packages[pkg], nil
}

func (p *program) objectOf(e ast.Expr) types.Object {
	switch e := e.(type) {
	case *ast.Ident:
		return p.info.ObjectOf(e)
	case *ast.SelectorExpr:
		return p.info.ObjectOf(e.Sel)
	}
	return nil
}

func (p *program) hasType(e ast.Expr, name string) bool {
	return p.info.TypeOf(e) != nil && strings.HasSuffix(p.info.TypeOf(e).String(), name)
}

// note records the assignments that a node makes.
func (p *program) note(t *testing.T, n ast.Node) {
	assign := func(to types.Object, e ast.Expr) { p.assigned[to] = append(p.assigned[to], e) }
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, left := range n.Lhs {
			right := n.Rhs[min(i, len(n.Rhs)-1)]
			assign(p.objectOf(left), right)
			if field, ok := left.(*ast.SelectorExpr); ok && field.Sel.Name == "Name" && p.hasType(field.X, "/checks.ID") {
				p.itemFields["Name"] = append(p.itemFields["Name"], right)
			}
		}
	case *ast.CallExpr:
		if signature, ok := p.info.TypeOf(n.Fun).(*types.Signature); ok {
			for i := range min(len(n.Args), signature.Params().Len()) {
				assign(signature.Params().At(i), n.Args[i])
			}
		}
		if f := p.objectOf(n.Fun); f != nil && f.Name() == "New" && f.Pkg() != nil && f.Pkg().Name() == "checks" {
			p.itemFields["Name"] = append(p.itemFields["Name"], n.Args[1])
		}
	case *ast.CompositeLit:
		if p.info.TypeOf(n) == nil {
			return
		}
		structure, ok := p.info.TypeOf(n).Underlying().(*types.Struct)
		if !ok {
			return
		}
		fields := map[string]ast.Expr{}
		for i, e := range n.Elts {
			var field types.Object
			if pair, ok := e.(*ast.KeyValueExpr); ok {
				field, e = p.objectOf(pair.Key), pair.Value
			} else if i < structure.NumFields() {
				field = structure.Field(i)
			}
			if field != nil {
				assign(field, e)
				fields[field.Name()] = e
			}
		}
		p.noteLiteral(t, n, fields)
	}
}

// noteLiteral records the area and the name of an Item, and the name of an ID.
func (p *program) noteLiteral(t *testing.T, n *ast.CompositeLit, fields map[string]ast.Expr) {
	isItem := p.hasType(n, "/preflight.Item")
	if isItem && fields["Area"] != nil {
		p.itemFields["Area"] = append(p.itemFields["Area"], fields["Area"])
	} else if isItem && fields["State"] != nil {
		t.Errorf("%s: the item has no area", p.files.Position(n.Pos()))
	}
	switch name := fields["Name"]; {
	case isItem && fields["ID"] != nil:
	case isItem && name == nil && fields["State"] != nil:
		t.Errorf("%s: the item has neither an ID nor a name", p.files.Position(n.Pos()))
	case name != nil && (isItem || p.hasType(n, "/checks.ID")):
		p.itemFields["Name"] = append(p.itemFields["Name"], name)
	}
}

// eachText visits the texts that an expression can have. A part that is not constant is written as "?".
func (p *program) eachText(e ast.Expr, visit func(text string, at ast.Expr)) {
	if value := p.info.Types[e].Value; value != nil {
		visit(constant.StringVal(value), e)
		return
	}
	if sum, ok := e.(*ast.BinaryExpr); ok {
		p.eachText(sum.X, func(text string, at ast.Expr) { visit(text+"?", at) })
		return
	}
	if call, ok := e.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "fmt.Sprintf" {
		p.eachText(call.Args[0], visit)
		return
	}

	variable := p.objectOf(e)
	sources, known := p.assigned[variable]
	switch {
	case variable == nil || !known:
		visit("?", e)
	case variable.Name() == "Reason": // of a checks.Result, whose name was found at checks.New
	default:
		p.assigned[variable] = nil // ends a cycle
		for _, source := range sources {
			p.eachText(source, visit)
		}
		p.assigned[variable] = sources
	}
}
