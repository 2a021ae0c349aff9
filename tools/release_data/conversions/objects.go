package main

import (
	"hash/fnv"
	"maps"
	"math/rand"
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Object is one output line of "objects": a manifest without apiVersion and kind, and whether both
// API versions interpret it identically.
type Object struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Same   bool   `json:"same"`
	Object tree   `json:"object"`
}

// objects returns deterministic random manifests that are valid in the old version: up to `count`
// that both versions interpret identically, and as many that they do not.
func (p Pair) objects(constants map[string][]string, count int) []Object {
	full := p.full(constants)
	seed := fnv.New64()
	seed.Write([]byte(p.old.String() + p.new.String()))
	dice := rand.New(rand.NewSource(int64(seed.Sum64())))
	out, found := []Object{}, map[bool]int{}
	for range draws {
		object := thinned(dice, full, 0.15+0.85*dice.Float64()).(tree)
		if dice.Intn(4) == 0 {
			delete(object, "metadata")
		} else {
			object["metadata"] = metadata()
		}
		same, err := p.same(object, true)
		if err == nil && found[same] < count && weight(object) < largest {
			found[same]++
			out = append(out, Object{name(p.old), name(p.new), same, object})
		}
	}
	return out
}

const (
	draws   = 3000
	largest = 60 // fields
)

// thinned returns a copy in which fields are randomly removed, emptied or set to one of their
// constants. Lists get one or two items, which are thinned independently.
func thinned(dice *rand.Rand, value any, keep float64) any {
	switch value := value.(type) {
	case tree:
		out := tree{}
		for _, key := range slices.Sorted(maps.Keys(value)) {
			inner := value[key]
			size := weight(inner)
			switch roll := dice.Float64(); {
			case roll < keep && dice.Intn(size) < 60:
				out[key] = thinned(dice, inner, keep)
			case roll > 0.95:
				out[key] = states(inner)[len(states(inner))-1].value
			}
		}
		return out
	case []any:
		out := []any{}
		for range 1 + dice.Intn(2) {
			out = append(out, thinned(dice, value[0], keep))
		}
		return out
	case oneOf:
		return value[dice.Intn(len(value))]
	}
	return value
}

// weight returns the number of fields in a value. Large values, such as a pod, are rarely kept.
func weight(value any) int {
	out := 1
	switch value := value.(type) {
	case tree:
		for _, inner := range value {
			out += weight(inner)
		}
	case []any:
		for _, inner := range value {
			out += weight(inner)
		}
	}
	return out
}

func name(kind schema.GroupVersionKind) string {
	return kind.Group + "/" + kind.Version + "/" + kind.Kind
}
