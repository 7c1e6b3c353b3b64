package api_test

import (
	"encoding/json"
	"testing"
)

// The documentation needs no login.
func TestDocumentation(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a := s.raw("GET", "/openapi.json", "", "Authorization", "")
	var doc struct {
		OpenAPI string
		Paths   map[string]any
	}

	if err := json.Unmarshal([]byte(a.body), &doc); err != nil || a.status != 200 ||
		doc.OpenAPI != "3.1.0" || len(doc.Paths) < 150 {
		t.Fatalf("%d %v %d paths", a.status, err, len(doc.Paths))
	}

	small := s.raw("GET", "/openapi.json", "", "Accept-Encoding", "gzip")
	if small.header.Get("Content-Encoding") != "gzip" || len(small.body) > len(a.body)/5 {
		t.Errorf("compressed it has %d bytes of %d", len(small.body), len(a.body))
	}

	if b := s.raw("GET", "/openapi.json", "", "If-None-Match", small.header.Get("ETag")); b.status != 304 {
		t.Errorf("unchanged: %d", b.status)
	}
}
