package main

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// markers are the `+name=value` comment lines on a type or a field.
type markers map[string][]string

func (m markers) has(name string) bool { return len(m[name]) > 0 }

func (m markers) one(name string) string {
	if !m.has(name) {
		return ""
	}
	return m[name][0]
}

// declarations holds what reflection cannot see of a package: markers and string constants.
type declarations struct {
	markers   map[string]markers  // by "Type" and "Type.Field"
	constants map[string]ast.Expr // by name
	typed     map[string][]string // names of constants by type
	imports   map[string]string   // paths by name
	library   *library
}

// library parses the packages that this program imports, each on first use.
type library struct {
	dirs   map[string]string
	parsed map[string]*declarations
}

func newLibrary() *library {
	listed, err := exec.Command("go", "list", "-deps", "-f", "{{.ImportPath}} {{.Dir}}").Output()
	must(err)
	l := &library{map[string]string{}, map[string]*declarations{}}
	for line := range strings.Lines(string(listed)) {
		path, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		l.dirs[path] = dir
	}
	return l
}

func (l *library) of(t reflect.Type) *declarations { return l.parse(t.PkgPath()) }

func (l *library) parse(pkg string) *declarations {
	if known, ok := l.parsed[pkg]; ok {
		return known
	}
	d := &declarations{map[string]markers{}, map[string]ast.Expr{}, map[string][]string{}, map[string]string{}, l}
	l.parsed[pkg] = d
	files, err := filepath.Glob(l.dirs[pkg] + "/*.go")
	must(err)
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") || strings.Contains(filepath.Base(path), "generated") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		must(err)
		for _, declaration := range file.Decls {
			if group, ok := declaration.(*ast.GenDecl); ok {
				d.add(group)
			}
		}
	}
	return d
}

func (d *declarations) add(group *ast.GenDecl) {
	for _, each := range group.Specs {
		switch spec := each.(type) {
		case *ast.ImportSpec:
			path := d.evaluate(spec.Path)
			if spec.Name != nil {
				d.imports[spec.Name.Name] = path
			} else {
				d.imports[filepath.Base(path)] = path
			}
		case *ast.TypeSpec:
			d.markers[spec.Name.Name] = parseMarkers(group.Doc.Text() + spec.Doc.Text())
			if structure, ok := spec.Type.(*ast.StructType); ok {
				for _, field := range structure.Fields.List {
					names := field.Names
					if embedded, ok := field.Type.(*ast.SelectorExpr); ok && names == nil {
						names = []*ast.Ident{embedded.Sel}
					}
					for _, name := range names {
						d.markers[spec.Name.Name+"."+name.Name] = parseMarkers(field.Doc.Text())
					}
				}
			}
		case *ast.ValueSpec:
			if group.Tok != token.CONST || len(spec.Values) != 1 {
				continue
			}
			name, of := spec.Names[0].Name, spec.Type
			d.constants[name] = spec.Values[0]
			if conversion, ok := spec.Values[0].(*ast.CallExpr); ok && of == nil {
				of = conversion.Fun
			}
			if named, ok := of.(*ast.Ident); ok {
				d.typed[named.Name] = append(d.typed[named.Name], name)
			}
		}
	}
}

func parseMarkers(comment string) markers {
	out := markers{}
	for line := range strings.Lines(comment) {
		if marker, ok := strings.CutPrefix(strings.TrimSpace(line), "+"); ok {
			name, value, _ := strings.Cut(marker, "=")
			out[name] = append(out[name], value)
		}
	}
	return out
}

// evaluate returns the value of a constant string expression.
func (d *declarations) evaluate(expression ast.Expr) string {
	switch e := expression.(type) {
	case *ast.BasicLit:
		value, err := strconv.Unquote(e.Value)
		must(err)
		return value
	case *ast.Ident:
		return d.evaluate(d.constants[e.Name])
	case *ast.SelectorExpr:
		return d.library.parse(d.imports[e.X.(*ast.Ident).Name]).evaluate(e.Sel)
	case *ast.CallExpr:
		return d.evaluate(e.Args[0])
	}
	log.Panicf("cannot evaluate the constant %#v", expression)
	return ""
}

// enum returns the sorted constants of a string type that is marked as an enumeration.
func (l *library) enum(t reflect.Type) []string {
	if t.Kind() != reflect.String || t.PkgPath() == "" {
		return nil
	}
	d := l.of(t)
	if on := d.markers[t.Name()]; !on.has("enum") && !on.has("k8s:enum") {
		return nil
	}
	var values []string
	for _, name := range d.typed[t.Name()] {
		values = append(values, d.evaluate(d.constants[name]))
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// defaultValue decodes the value of a +default marker: JSON, or ref(Constant).
func (d *declarations) defaultValue(text string) (value any) {
	if name, ok := strings.CutPrefix(text, "ref("); ok {
		return d.evaluate(d.constants[strings.TrimSuffix(name, ")")])
	}
	must(json.Unmarshal([]byte(text), &value))
	return value
}
