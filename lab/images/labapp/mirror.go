package main

import (
	"io/fs"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

// mirror serves a Debian package repository and a read-only OCI registry from directory on port 80.
// images/blobs/DIGEST holds manifests, configurations and layers, and images/tags/NAME/TAG holds a
// digest.
func mirror(directory string) {
	files := os.DirFS(directory)
	http.Handle("/", http.FileServerFS(files))
	http.HandleFunc("/v2/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
		path := strings.TrimPrefix(r.URL.Path, "/v2/")
		if path == "" {
			return
		}
		name, digest, isManifest := strings.Cut(path, "/manifests/")
		kind := "application/vnd.oci.image.manifest.v1+json"
		if !isManifest {
			_, digest, _ = strings.Cut(path, "/blobs/")
			kind = "application/octet-stream"
		} else if !strings.HasPrefix(digest, "sha256:") {
			known, err := fs.ReadFile(files, "images/tags/"+name+"/"+digest)
			if err != nil {
				http.NotFound(w, r)
				return
			}
			digest = string(known)
		}
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Docker-Content-Digest", digest)
		http.ServeFileFS(w, r, files, "images/blobs/"+digest)
	})
	server := &http.Server{Addr: ":80", ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}
