package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHealthFindsOutThatANodeServesHTTPS(t *testing.T) {
	t.Parallel()
	node := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "ok")
	}))
	defer node.Close()

	sh := &shell{t: t}
	sh.expect("cluster health --server "+node.Listener.Addr().String(), exitDone, "")
	sh.expect("cluster health --server "+node.URL, exitUnreachable, "certificate")
}
