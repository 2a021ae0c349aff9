package main

import (
	"maps"
	"slices"
	"strings"
)

// tree is a JSON object. A path lists keys from the root; "rules[]" is the first item of a list.
type tree = map[string]any

func clone(value any) any {
	switch value := value.(type) {
	case tree:
		out := tree{}
		for key, inner := range value {
			out[key] = clone(inner)
		}
		return out
	case []any:
		out := make([]any, len(value))
		for i, inner := range value {
			out[i] = clone(inner)
		}
		return out
	}
	return value
}

// children returns the paths directly below a path.
func children(value tree, at []string) [][]string {
	here, below := get(value, at), slices.Clone(at)
	for {
		list, ok := here.([]any)
		if !ok || len(list) == 0 {
			break
		}
		here = list[0]
		below[len(below)-1] += "[]"
	}
	inner, _ := here.(tree)
	var out [][]string
	for _, key := range slices.Sorted(maps.Keys(inner)) {
		out = append(out, append(slices.Clone(below), key))
	}
	return out
}

// paths returns all paths below a path, parents first.
func paths(value tree, at []string) [][]string {
	var out [][]string
	for _, child := range children(value, at) {
		out = append(append(out, child), paths(value, child)...)
	}
	return out
}

func get(value any, path []string) any {
	for _, part := range path {
		inner, _ := value.(tree)
		value = inner[strings.TrimRight(part, "[]")]
		for range strings.Count(part, "[]") {
			list, _ := value.([]any)
			if len(list) == 0 {
				return nil
			}
			value = list[0]
		}
	}
	return value
}

// set stores a value at a path. A nil value deletes the field.
func set(value tree, path []string, to any) {
	last := len(path) - 1
	if parent, ok := get(value, path[:last]).(tree); ok {
		if to == nil {
			delete(parent, path[last])
		} else {
			parent[path[last]] = to
		}
	}
}

func remove(value tree, path []string) { set(value, path, nil) }

// only returns an object that contains just one field and its parents.
func only(full tree, path []string) tree {
	value := get(full, path)
	for _, part := range slices.Backward(path) {
		for range strings.Count(part, "[]") {
			value = []any{value}
		}
		value = tree{strings.TrimRight(part, "[]"): value}
	}
	return value.(tree)
}

// leaf returns a value that can be recognized in another API version, or nil.
func leaf(value any) any {
	switch value := value.(type) {
	case string:
		return value
	case oneOf:
		return value[0]
	case int:
		return float64(value)
	}
	return nil
}

// hollow reports whether an object or list contains only empty objects and lists.
func hollow(value any) bool {
	switch value := value.(type) {
	case tree:
		for _, inner := range value {
			if !hollow(inner) {
				return false
			}
		}
		return true
	case []any:
		return !slices.ContainsFunc(value, func(inner any) bool { return !hollow(inner) })
	}
	return false
}

// find returns the path of a value, or "" if it is not found.
func find(in, value any, at string) string {
	switch in := in.(type) {
	case tree:
		for _, key := range slices.Sorted(maps.Keys(in)) {
			if found := find(in[key], value, strings.TrimPrefix(at+"."+key, ".")); found != "" {
				return found
			}
		}
	case []any:
		for _, inner := range in {
			if found := find(inner, value, at+"[]"); found != "" {
				return found
			}
		}
	default:
		if value != nil && in == value {
			return at
		}
	}
	return ""
}

// elsewhere is the placeholder for a value that is derived from other fields of the object.
const elsewhere = "<other fields>"

// constant returns the value, or elsewhere if it contains a string that also occurs in the object.
func constant(value any, object tree) any {
	inner := []any{}
	switch value := value.(type) {
	case tree:
		inner = slices.Collect(maps.Values(value))
	case []any:
		inner = value
	case string:
		if find(object, value, "") != "" {
			return elsewhere
		}
	}
	if slices.ContainsFunc(inner, func(v any) bool { return constant(v, object) == elsewhere }) {
		return elsewhere
	}
	return value
}
