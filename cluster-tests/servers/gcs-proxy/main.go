// A reverse proxy for fake-gcs-server, which serves the XML API except for uploads. It turns each of those into an upload
// of the JSON API with the same precondition.
//
//	gcs-proxy LISTEN UPSTREAM
package main

import (
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
)

func main() {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: os.Args[2]})
	proxy.Transport = &http.Transport{DisableCompression: true}
	log.Fatal(http.ListenAndServe(os.Args[1], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			bucket, name, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
			query := url.Values{"uploadType": {"media"}, "name": {name}}
			if generation := r.Header.Get("X-Goog-If-Generation-Match"); generation != "" {
				query.Set("ifGenerationMatch", generation)
			}
			r.Method = http.MethodPost
			r.URL = &url.URL{Path: "/upload/storage/v1/b/" + bucket + "/o", RawQuery: query.Encode()}
			// The JSON API has it in the body.
			w.Header().Set("ETag", `"uploaded"`)
		}
		proxy.ServeHTTP(w, r)
	})))
}
