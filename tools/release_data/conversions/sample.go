package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// read returns the typed string constants of k8s.io/api: "k8s.io/api/apps/v1.DeploymentStrategyType"
// and its values.
func read(api string) map[string][]string {
	out := map[string][]string{}
	files, _ := filepath.Glob(filepath.Join(api, "*", "*", "types.go"))
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			panic(err)
		}
		below, _ := filepath.Rel(api, filepath.Dir(name))
		ast.Inspect(file, func(n ast.Node) bool {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 {
				return true
			}
			of, named := spec.Type.(*ast.Ident)
			value, plain := spec.Values[0].(*ast.BasicLit)
			if named && plain && value.Kind == token.STRING {
				text, _ := strconv.Unquote(value.Value)
				key := "k8s.io/api/" + below + "." + of.Name
				out[key] = append(out[key], text)
			}
			return true
		})
	}
	return out
}

// oneOf is a string type with constants. The first constant is used as its sample value.
type oneOf []string

func (o oneOf) MarshalJSON() ([]byte, error) { return []byte(strconv.Quote(o[0])), nil }

// anyKey is a placeholder for any map key.
const anyKey = "{}"

type sampler struct {
	constants map[string][]string
	count     int
}

func (s *sampler) next() int { s.count++; return 1000 + s.count }

// sample returns a JSON value of a type, with every field set to a unique value. Recursive types
// are left empty.
func (s *sampler) sample(t reflect.Type, above []reflect.Type) any {
	switch t {
	case reflect.TypeFor[metav1.Time]():
		return "2026-01-02T03:04:05Z"
	case reflect.TypeFor[metav1.MicroTime]():
		return "2026-01-02T03:04:05.000006Z"
	case reflect.TypeFor[metav1.Duration]():
		return "7s"
	case reflect.TypeFor[resource.Quantity]():
		return fmt.Sprint(s.next())
	case reflect.TypeFor[intstr.IntOrString]():
		return s.next()
	case reflect.TypeFor[runtime.RawExtension]():
		return tree{"a": "b"}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return s.sample(t.Elem(), above)
	case reflect.String:
		if values := s.constants[t.PkgPath()+"."+t.Name()]; len(values) > 0 {
			return oneOf(values)
		}
		return fmt.Sprintf("s%d", s.next())
	case reflect.Bool:
		return true
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return s.next()
	case reflect.Float32, reflect.Float64:
		return 0.5
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "eA=="
		}
		return []any{s.sample(t.Elem(), above)}
	case reflect.Map:
		return tree{anyKey: s.sample(t.Elem(), above)}
	case reflect.Struct:
		out := tree{}
		for _, outer := range above {
			if outer == t {
				return out
			}
		}
		above = append(above[:len(above):len(above)], t)
		for i := range t.NumField() {
			field := t.Field(i)
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			switch {
			case name == "-" || !field.IsExported():
			case name == "" && field.Anonymous:
				if inner, ok := s.sample(field.Type, above).(tree); ok {
					for key, value := range inner {
						out[key] = value
					}
				}
			case name != "":
				out[name] = s.sample(field.Type, above)
			}
		}
		return out
	}
	panic("no sample for " + t.String())
}

// inPod reports whether a path is inside a pod template. Pod templates are identical in every API
// version, so their constants are not tested individually.
func inPod(path []string) bool {
	return strings.Contains(strings.Join(path, "."), "template.spec.")
}

// variants returns the object, and one copy for each other constant of each enum field.
func variants(full tree) []tree {
	out := []tree{full}
	for _, path := range paths(full, nil) {
		if values, ok := get(full, path).(oneOf); ok && !inPod(path) {
			for _, value := range values[1:] {
				other := clone(full).(tree)
				set(other, path, value)
				out = append(out, other)
			}
		}
	}
	return out
}

type state struct {
	when  string
	value any
}

// states lists the ways in which a field can be unset. An absent field is equivalent to null.
func states(value any) []state {
	out := []state{{"absent", nil}}
	switch value.(type) {
	case tree:
		out = append(out, state{"empty", tree{}})
	case []any:
		out = append(out, state{"empty", []any{}})
	case string, oneOf:
		out = append(out, state{"empty", ""})
	case int:
		out = append(out, state{"zero", 0})
	case bool:
		out = append(out, state{"zero", false})
	}
	return out
}
