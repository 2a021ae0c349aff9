package main

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
)

// Pair is an API version and its replacement.
type Pair struct{ old, new schema.GroupVersionKind }

// Difference is a field that the two versions interpret differently when it is "given", "absent",
// "empty" or "zero" (0 or false). Was and Is are the resulting old and new values, if they do not
// depend on other fields. To is the field that holds the value in the new version. If To equals
// Path, the new version uses a different format.
type Difference struct {
	Path string `json:"path"`
	When string `json:"when"`
	Was  any    `json:"was,omitempty"`
	Is   any    `json:"is,omitempty"`
	To   string `json:"to,omitempty"`
}

// internal returns the API server's in-memory form of the object, without its status.
func internal(gvk schema.GroupVersionKind, object tree, defaults bool) (runtime.Object, error) {
	whole := tree{}
	for key, value := range object {
		whole[key] = value
	}
	whole["apiVersion"], whole["kind"] = gvk.GroupVersion().String(), gvk.Kind
	data, err := json.Marshal(whole)
	if err != nil {
		return nil, err
	}
	versioned, _, err := legacyscheme.Codecs.UniversalDeserializer().Decode(data, nil, nil)
	if err != nil {
		return nil, err
	}
	if defaults {
		legacyscheme.Scheme.Default(versioned)
	}
	out, err := legacyscheme.Scheme.UnsafeConvertToVersion(versioned, runtime.InternalGroupVersioner)
	if err != nil {
		return nil, err
	}
	if status := reflect.ValueOf(out).Elem().FieldByName("Status"); status.IsValid() {
		status.SetZero()
	}
	return out, nil
}

// same reports whether both versions interpret the object identically. It fails if the old version
// rejects it. A mismatch is retried once, because a default can be the current time.
func (p Pair) same(object tree, defaults bool) (bool, error) {
	for range 2 {
		a, err := internal(p.old, object, defaults)
		if err != nil {
			return false, err
		}
		b, err := internal(p.new, object, defaults)
		if err == nil && equality.Semantic.DeepEqual(a, b) {
			return true, nil
		}
	}
	return false, nil
}

// shown returns an object of the old version after conversion to the new version.
func (p Pair) shown(object tree, defaults bool) tree {
	a, err := internal(p.old, object, defaults)
	if err != nil {
		return nil
	}
	converted, err := legacyscheme.Scheme.ConvertToVersion(a, p.new.GroupVersion())
	if err != nil {
		return nil
	}
	data, _ := json.Marshal(converted)
	var out tree
	json.Unmarshal(data, &out)
	return out
}

// full returns an object of the old version with every field set.
func (p Pair) full(constants map[string][]string) tree {
	blank, err := legacyscheme.Scheme.New(p.old)
	if err != nil {
		panic(err)
	}
	sampler := sampler{constants: constants}
	out := sampler.sample(reflect.TypeOf(blank).Elem(), nil).(tree)
	for _, key := range []string{"apiVersion", "kind", "status"} {
		delete(out, key)
	}
	out["metadata"] = metadata()
	return out
}

// metadata returns the metadata of all test objects. Its type is shared by all API versions, but a
// version may default its labels.
func metadata() tree { return tree{"name": "x", "labels": tree{anyKey: "x"}} }

// differences returns the fields that differ, or nil if the versions differ for an unknown reason.
func (p Pair) differences(constants map[string][]string) []Difference {
	if same, err := p.same(tree{}, false); !same || err != nil {
		return nil
	}
	full := p.full(constants)
	found := p.gone(full)
	for _, d := range found {
		remove(full, strings.Split(d.Path, "."))
	}
	found = append(found, p.left(full)...)
	for number, object := range variants(full) {
		if same, err := p.same(object, true); !same {
			fmt.Fprintln(os.Stderr, p, "differs for a reason that was not found:", err, p.where(object))
			return nil
		}
		for _, path := range paths(object, nil) {
			if inPod(path) && (number > 0 || len(children(object, path)) == 0) {
				continue // an empty parent covers all of its absent children
			}
			for _, state := range states(get(object, path)) {
				other := clone(object).(tree)
				set(other, path, state.value)
				if same, err := p.same(other, true); same || err != nil {
					continue
				}
				at := strings.Join(path, ".")
				if !slices.ContainsFunc(found, func(d Difference) bool { return d.Path == at && d.When == state.when }) {
					was := constant(get(p.shown(other, true), path), other)
					is := constant(get(Pair{p.new, p.new}.shown(other, true), path), other)
					found = append(found, Difference{Path: at, When: state.when, Was: was, Is: is})
				}
			}
		}
	}
	slices.SortFunc(found, func(a, b Difference) int {
		return strings.Compare(a.Path+" "+a.When, b.Path+" "+b.When)
	})
	return slices.DeleteFunc(found, func(d Difference) bool { return implied(found, d) })
}

// implied reports whether a difference follows from another one. An empty field implies that its
// required child is absent, and all keys of a map are equivalent.
func implied(found []Difference, d Difference) bool {
	if strings.HasSuffix(d.Path, "."+anyKey) && d.When != "given" {
		return true
	}
	return d.When == "empty" && slices.ContainsFunc(found, func(inner Difference) bool {
		rest, below := strings.CutPrefix(inner.Path, d.Path+".")
		return below && inner.When == "absent" && !strings.ContainsAny(rest, ".[{")
	})
}

// gone returns the fields that the new version does not accept at the same path. Each is tested
// alone and without defaults. For a removed subtree, only its root is returned.
func (p Pair) gone(full tree) []Difference {
	found := []Difference{}
	var search func(path []string) bool
	search = func(path []string) bool {
		below := children(full, path)
		if len(below) == 0 {
			alone := only(full, path)
			same, err := p.same(alone, false)
			if same || err != nil {
				return false
			}
			to := find(p.shown(alone, false), leaf(get(full, path)), "")
			if to == strings.Join(path, ".") { // the field did not move, so its parent differs
				above := strings.TrimRight(strings.Join(path[:len(path)-1], "."), "[]")
				if !slices.ContainsFunc(found, func(d Difference) bool { return d.Path == above }) {
					found = append(found, Difference{Path: above, When: "given", To: above})
				}
				return false
			}
			found = append(found, Difference{Path: strings.Join(path, "."), When: "given", To: to})
			return true
		}
		before, all := len(found), true
		for _, child := range below {
			all = search(child) && all
		}
		moved := slices.ContainsFunc(found[before:], func(d Difference) bool { return d.To != "" })
		if all && !moved && len(path) > 0 {
			found = append(found[:before], Difference{Path: strings.Join(path, "."), When: "given"})
		}
		return all
	}
	search(nil)
	return found
}

// left returns the fields that are empty after the removed fields are deleted but still have an
// effect. It deletes them too.
func (p Pair) left(full tree) []Difference {
	var found []Difference
	for _, path := range slices.Backward(paths(full, nil)) {
		if !hollow(get(full, path)) {
			continue
		}
		if same, err := p.same(only(full, path), false); !same && err == nil {
			found = append(found, Difference{Path: strings.Join(path, "."), When: "empty"})
			remove(full, path)
		}
	}
	return found
}

// where describes the first difference between the two versions, for debugging.
func (p Pair) where(object tree) string {
	a, _ := internal(p.old, object, true)
	b, err := internal(p.new, object, true)
	if err != nil {
		return err.Error()
	}
	return differ(reflect.ValueOf(a), reflect.ValueOf(b), "")
}

func differ(a, b reflect.Value, at string) string {
	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !a.IsNil() && !b.IsNil() {
			return differ(a.Elem(), b.Elem(), at)
		}
	case reflect.Struct:
		for i := range a.NumField() {
			field := a.Type().Field(i)
			if field.IsExported() && !equality.Semantic.DeepEqual(a.Field(i).Interface(), b.Field(i).Interface()) {
				return differ(a.Field(i), b.Field(i), at+"."+field.Name)
			}
		}
	case reflect.Slice:
		for i := range min(a.Len(), b.Len()) {
			if !equality.Semantic.DeepEqual(a.Index(i).Interface(), b.Index(i).Interface()) {
				return differ(a.Index(i), b.Index(i), at+"[]")
			}
		}
	}
	return fmt.Sprintf("%s: %v, %v", at, a.Interface(), b.Interface())
}
