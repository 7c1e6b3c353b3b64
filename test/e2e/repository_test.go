//go:build lab

package e2e

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// TestRepository installs an application with a package from a repository that the application defines. The
// repository is signed and its server needs a password; both the key and the password are files of the
// application.
func TestRepository(t *testing.T) {
	t.Parallel()
	guest.Require(t)
	debs := guest.NewRepo(t)
	other := guest.NewRepo(t)
	debs.Add(t, guest.Deb{
		Name:    "only-in-debs",
		Version: "1.0",
		Files:   map[string]string{"/usr/bin/only-in-debs": "#!/bin/sh\n"},
	})

	keys := map[string]string{}
	for name, repo := range map[string]*guest.Repo{"right": debs, "wrong": other} {
		text, err := os.ReadFile(repo.Sign(t))
		if err != nil {
			t.Fatal(err)
		}

		keys[name] = string(text)
	}

	n := guest.NewNetwork(t)
	base, flags := embeddedHubs(t, n, site.Config{
		Nodes:  1,
		Host:   n.Address,
		Prefix: []string{"ip", "netns", "exec", n.Name},
		Dial:   func(_ context.Context, _, address string) (net.Conn, error) { return n.Dial(address) },
	})

	r := &lbRig{rig: base, net: n}
	const password = "repository-password"
	files := http.FileServer(http.Dir(debs.Dir))
	server := r.handle(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if _, given, _ := q.BasicAuth(); given != password {
			w.Header().Set("WWW-Authenticate", "Basic")
			w.WriteHeader(http.StatusUnauthorized)
			return
		}

		files.ServeHTTP(w, q)
	}))

	r.guest = guest.Boot(t, guest.Options{Network: n, OutboundOnly: true, Hostname: lbHost})
	other.Use(t, r.guest)
	r.startAgent(flags)

	r.set("organization", "settings.create", r.params(), "debsPassword", password)
	for _, name := range []string{"wrong", "right"} {
		r.application(repositoryApplication(name, server), map[string]string{
			"key":   keys[name],
			"login": "machine http://" + server + "/ login muster password ${debsPassword}\n",
		})
	}

	r.call(client.Op{
		Name:   "host.applications.create",
		Params: r.params("host", lbHost),
		Body:   map[string]string{"application": "wrong"},
	}, nil)

	changes := r.waitForChanges(lbHost)
	if text := describe(changes[len(changes)-1]); !strings.Contains(text, "signed with another key") ||
		strings.Contains(text, password) {
		t.Errorf("a repository signed with another key: %s", text)
	}

	r.call(client.Op{Name: "host.applications.delete", Params: r.params("host", lbHost, "app", "wrong")}, nil)
	r.waitForChanges(lbHost)

	r.call(client.Op{
		Name:   "host.applications.create",
		Params: r.params("host", lbHost),
		Body:   map[string]string{"application": "right"},
	}, nil)

	changes = r.waitForChanges(lbHost)
	if last := changes[len(changes)-1]; last.Failed() {
		t.Fatalf("the installation failed: %s", describe(last))
	}

	r.guest.MustRun(t, "only-in-debs")
	r.waitState(lbHost, model.HostReady)
	r.checkCompliant()

	var live struct {
		Status map[string]struct{ Location string }
	}
	r.call(client.Op{
		Name:   "host.instance.status.show",
		Params: r.params("host", lbHost, "coll", "repos", "sensor", "Our debs"),
	}, &live)

	if !strings.HasSuffix(live.Status["Our debs"].Location, "http://"+server+"/ ./") {
		t.Errorf("the machine's state of the repository: %+v", live)
	}

	r.guest.MustRun(t, "find", "/etc/apt/sources.list.d", "-name", "Our_debs*", "-delete")
	r.waitState(lbHost, model.HostError)
	var drift model.Drift
	r.call(client.Op{
		Name:   "host.compliance.show",
		Params: r.params("host", lbHost, "app", "right", "type", "repos", "id", "Our debs"),
	}, &drift)

	if drift.Type != "repoResource" || string(drift.CurrentState) != `{"name":"Our debs","present":false}` {
		t.Errorf("the compliance error: %+v %s", drift, drift.CurrentState)
	}
}

// repositoryApplication returns an application with a repository and a package from it.
func repositoryApplication(name, server string) json.RawMessage {
	template := map[string]any{"name": "t", "delimiter": map[string]string{"start": "${", "end": "}"}}
	key := "/etc/apt/keyrings/" + name + ".asc"
	doc, _ := json.Marshal(map[string]any{
		"name": name,
		"repositories": []any{map[string]any{
			"name":     "Our debs",
			"location": "[signed-by=" + key + "] http://" + server + "/ ./",
		}},
		"packages": []any{map[string]any{"name": "only-in-debs"}},
		"files": []any{
			map[string]any{"name": "key", "path": key, "mode": "644", "template": template},
			map[string]any{
				"name":     "login",
				"path":     filepath.Join("/etc/apt/auth.conf.d", name+".conf"),
				"mode":     "600",
				"template": template,
			},
		},
	})

	return doc
}
