// Compares how an API server interprets the same manifest under two API versions, using upstream's
// defaulting and conversion functions.
//
//	conversions API-SOURCE differences OLD=NEW …   the fields that differ, one pair per line
//	conversions API-SOURCE objects N OLD=NEW …     N random manifests per pair, and whether they differ
//
// OLD and NEW are group/version/Kind. API-SOURCE is the directory of the k8s.io/api module, which
// provides the typed constants. Pairs that are not in this release's scheme are skipped.
package main

import (
	"encoding/json"
	"os"
	"strconv"
	"strings"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/install"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregistration "k8s.io/kube-aggregator/pkg/apis/apiregistration/install"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
)

func main() {
	apiregistration.Install(legacyscheme.Scheme)
	apiextensions.Install(legacyscheme.Scheme)
	constants, mode, pairs := read(os.Args[1]), os.Args[2], os.Args[3:]
	count := 0
	if mode == "objects" {
		count, _ = strconv.Atoi(pairs[0])
		pairs = pairs[1:]
	}
	out := json.NewEncoder(os.Stdout)
	out.SetEscapeHTML(false)
	for _, text := range pairs {
		old, new, _ := strings.Cut(text, "=")
		pair := Pair{kind(old), kind(new)}
		if !legacyscheme.Scheme.Recognizes(pair.old) || !legacyscheme.Scheme.Recognizes(pair.new) {
			continue
		}
		if mode == "differences" {
			out.Encode(Row{old, new, pair.differences(constants)})
			continue
		}
		for _, object := range pair.objects(constants, count) {
			out.Encode(object)
		}
	}
}

// Row is one line of "differences".
type Row struct {
	From        string       `json:"from"`
	To          string       `json:"to"`
	Differences []Difference `json:"differences"`
}

func kind(text string) schema.GroupVersionKind {
	part := strings.Split(text, "/")
	return schema.GroupVersionKind{Group: part[0], Version: part[1], Kind: part[2]}
}
