package cli

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestWaitForAMachineSaysHowItEnded(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		state := "RUNNING"
		if strings.HasSuffix(r.URL.Path, "/hosts/h") {
			state = "READY"
		}

		fmt.Fprintf(w, `{"state": %q, "count": 0, "items": []}`, state)
	}))
	defer server.Close()

	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"XDG_CONFIG_HOME":      sh.dir,
		"MUSTER_ORG":           "o",
	}

	for line, want := range map[string]string{
		"start h --detach":     "Requested: start machine",
		"start h":              "Done: start machine",
		"reboot h":             "Done: reboot machine",
		"provision h":          "Done: provision machine",
		"stop h --timeout 1ms": "see muster machine show h",
	} {
		root := Root("dev", func(k string) string { return sh.env[k] })
		root.SetArgs(strings.Fields("machine " + line + " --env e"))
		var said bytes.Buffer
		root.SetOut(io.Discard)
		root.SetErr(&said)
		if err := root.ExecuteContext(t.Context()); !strings.Contains(fmt.Sprint(&said, err), want) {
			t.Errorf("%s: %s%v", line, &said, err)
		}
	}
}
