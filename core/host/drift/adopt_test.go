package drift_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// editSiteConf changes the file on the machine, and reports it.
func (s *site) editSiteConf(content string) {
	s.content = []byte(content)
	s.report("files/site.conf", `{"content": "sha256:`+state.Digest(s.content)+`"}`)
}

// adopt returns the write that adopts the drift of a resource. It stores what it adopts in doc.
func (s *site) adopt(resource string, doc *model.Adoption) coretest.Write {
	return func(tx *state.Tx) error {
		found, err := drift.Find(tx, s.host(), resource)
		if err != nil {
			return err
		}

		p, err := drift.Propose(tx, drift.AdoptRequest{Host: s.host(), Drift: found, Content: s.content, See: resolve.SeeAll})
		if err != nil {
			return err
		}

		*doc = p.Adoption
		return p.Apply()
	}
}

func TestAdoptedDriftIsNotEnforcedUntilItsChangeEnds(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	adoption := s.Begin(model.Waves{Canary: "h01"}, s.adopt("site.conf", new(model.Adoption)))
	s.report("files/site.conf", `{"mode": "0600"}`)
	if got := agents.Suspensions(s.DB.Local(), s.IDs["h00"]); len(got) != 1 || got[0].ID != "/etc/nginx/site.conf" {
		t.Errorf("suspended before its wave: %v", got)
	}

	s.Do(s.Control(adoption, rollout.VerbCancel))
	s.Settle()
	s.expectHost(model.HostError, 0, 1)
}

func TestAdoptionKeepsSecretsOut(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.Do(s.SetTemplate("size 8;\nkey ${tls_key};\n"))
	s.Settle()
	var doc model.Adoption
	adopt := s.adopt("site.conf", &doc)
	const same = "size 8;\nkey s3cret-default;\n"
	for _, content := range []string{
		"size 8;\nkey s3cret-new;\n", same + "copy s3cret-default\n", same + same, "\x00" + same,
	} {
		s.editSiteConf(content)
		if err := s.Try(adopt); model.CodeOf(err) != model.Conflict || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: %v", content, err)
		}
	}

	s.editSiteConf("size 9;\nkey s3cret-default;\n")
	dry := s.DryRun(adopt)
	if shown := string(model.ToJSON([]any{dry, doc})); strings.Contains(shown, "s3cret") {
		t.Errorf("the plan has a secret: %s", shown)
	}

	s.Do(adopt)
	if got, err := orchestrate.FileContent(s.DB.Local(), s.Org, s.AppID,
		"site.conf"); string(got) != "size 9;\nkey ${tls_key};\n" {
		t.Errorf("the template is %q, %v", got, err)
	}
}

// newSiteWithAllKinds returns a site whose application has a resource of each kind that can be adopted.
func newSiteWithAllKinds(t *testing.T) *site {
	const resources = `{"users": [{"name": "www", "groups": ["adm"], "shell": "/bin/sh", "password": "$6$a$s3cret"}],
		"groups": [{"name": "www", "gid": 900}], "directories": [{"name": "data", "path": "/srv/data", "mode": "755"}],
		"repositories": [{"name": "own", "location": "http://example.org/a stable", "components": ["main"]}],
		"resources": [{"collection": "links", "name": "fixed", "attributes": {"path": "/a", "target": "b"}},
			{"collection": "links", "name": "port", "attributes": {"path": "/b", "target": "/run/${port}"}},
			{"collection": "ini", "name": "size", "attributes": {"path": "/c", "key": "size", "value": "1"}},
			{"collection": "git", "name": "code", "attributes": {"path": "/d", "url": "https://example.org/a", "password": "${tls_key}"}},
			{"collection": "timers", "name": "backup", "attributes": {"calendar": "daily", "command": ["true"]}},
			{"collection": "plugin.queue", "name": "mail", "attributes": {"size": 1}}]}`
	s := newSite(t)
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateApplication(tx, s.Org, s.AppID,
			[]byte(resources), delivery.Trigger{Handlers: true}))
	})

	s.Settle()
	return s
}

func TestDriftBeyondTheReportedValuesIsNotAdopted(t *testing.T) {
	t.Parallel()
	s := newSiteWithAllKinds(t)
	s.report("ini/size", `{"value": "2", "incomplete": true}`)
	if err := s.Try(s.adopt("ini/size", new(model.Adoption))); err == nil ||
		!strings.Contains(err.Error(), "would lose it") {
		t.Errorf("error %v", err)
	}
}

func TestAdoptionOfEachKindOfResourceCanBeReverted(t *testing.T) {
	t.Parallel()
	s := newSiteWithAllKinds(t)
	for _, c := range []struct {
		resource, observed, diff string
		hosts                    int
	}{
		{"files/site.conf", `{"mode": "0600", "owner": "bin"}`, `+  "owner": "bin"`, 2},
		{"directories/data", `{"mode": "0700"}`, `+  "mode": "0700"`, 2},
		{"users/www", `{"groups": [], "shell": "/bin/bash"}`, `-    "adm"`, 2},
		{"groups/www", `{"gid": 901}`, `+  "gid": 901`, 2},
		{"repos/own", `{"location": "http://example.org/b stable contrib"}`, `-    "main"`, 2},
		{"packages/nginx", `{"installed": false}`, `-  "name": "nginx"`, 2},
		{"packages/nginx", `{"version": "1.2", "hold": true}`, `+  "version": "1.2"`, 2},
		{"services/nginx", `{"running": false}`, "+enabled: false", 1},
		{"links/fixed", `{"target": "${tls_key}"}`, `"verbatim": true`, 2},
		{"links/fixed", `{"present": false}`, `"ensure": "absent"`, 2},
		{"links/port", `{"target": "/run/81"}`, `+port: "81"`, 1},
		{"ini/size", "{\"value\": \"1\u202e2\"}", "1<U+202E>2", 2},
		{"timers/backup", `{"running": false}`, `"enabled": false`, 2},
		{"plugin.queue/mail", `{"size": 2}`, `+    "size": 2`, 2},
	} {
		s.report(c.resource, c.observed)
		var doc model.Adoption
		dry := s.DryRun(s.adopt(c.resource, &doc))
		if !strings.Contains(doc.Diff, c.diff) || strings.Contains(doc.Diff, "s3cret") || dry.Count != c.hosts {
			t.Errorf("%s: %d hosts, %s", c.resource, dry.Count, doc.Diff)
		}

		reviewed := doc.Proposal
		adoption := s.Begin(model.Waves{}, s.adopt(c.resource, &doc))
		if doc.Proposal != reviewed {
			t.Errorf("%s: the proposal differs from the dry run's proposal", c.resource)
		}

		s.Settle()
		s.Expect(s.Revert(adoption), model.RolloutSucceeded, model.RolloutCounts{Succeeded: c.hosts})
	}
}

func TestDriftThatCannotBeDescribedIsNotAdopted(t *testing.T) {
	t.Parallel()
	s := newSiteWithAllKinds(t)
	s.report("directories/data", `{"mode": "0700"}`)
	for _, c := range []struct{ resource, observed, why string }{
		{"files/site.conf", `{"type": "link"}`, "cannot declare"},
		{"files/site.conf", `{"mode": "rwx"}`, "would be invalid"},
		{"files/site.conf", `{"present": false}`, "handler"},
		{"files/site.conf", `{"error": "denied"}`, "not reported its values"},
		{"users/www", `{"passwordHash": "***"}`, "secret"},
		{"repos/own", `{"location": "http://me:word@example.org/b stable main"}`, "secret"},
		{"services/nginx", `{"enabled": false}`, "start or stop"},
		{"links/fixed", `{"path": "/etc/passwd"}`, "another resource"},
		{"ini/size", `{"present": false, "reason": "/c is writable"}`, "/c is writable"},
		{"ini/size", `{"validate": ["sh", "%s"]}`, "cannot declare"},
		{"ini/size", `{"value": "caf\ufffd"}`, "UTF-8"},
		{"git/code", `{"url": "https://example.net/a"}`, "credentials"},
		{"git/code", `{"edits": ["a"]}`, "were edited"},
		{"plugin.queue/mail", `{"command": "sh"}`, "cannot declare"},
	} {
		s.report(c.resource, c.observed)
		s.Refused(model.Conflict, c.why, s.adopt(c.resource, new(model.Adoption)))
	}

	// An entry is also found by the path of its file.
	s.Do(s.waive(model.HostAction{Resource: "/c", For: "1h", Reason: "r"}))
	s.SetOnline("h00", false)
	s.Refused(model.Conflict, "offline", s.adopt("data", new(model.Adoption)))
}

func TestAdoptionLeavesTemplatesOfFormat2Alone(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.App(`{"format": 2, "name": "two", "parameters": [{"key": "mode", "value": "644"}], "users": [{"name": "plain"}],
		"groups": [{"name": "twice", "gid": 1, "when": "${mode == '600'}"}, {"name": "twice", "gid": 2, "when": "${mode != '600'}"}],
		"files": [{"name": "site", "each": ["a", "b"], "path": "/${item}", "content": "x"}, {"name": "moded", "path": "/m", "mode": "${mode}", "content": "x"},
			{"name": "some", "path": "/s", "when": "${mode != '600'}", "content": "${mode} ${_host.name}\n",
				"validate": ["grep", "${mode}", "%s"]}]}`)
	s.Do(s.Install(s.IDs["h00"], "two"))
	s.Settle()
	adopt := func(resource, observed string) coretest.Write {
		kind, name, _ := strings.Cut(resource, "/")
		s.Do(func(tx *state.Tx) error {
			return agents.PutDrift(tx, s.IDs["h00"], model.Origin{Application: "two", Type: kind, Name: name},
				[]byte(observed), []byte(observed))
		})

		return s.adopt(name, new(model.Adoption))
	}

	s.content = []byte("644 h00\nmore\n")
	content := `{"content": "sha256:` + state.Digest(s.content) + `"}`
	s.Refused(model.Conflict, "has each or templates", adopt("files/site[a]", content))
	s.Refused(model.Conflict, "has each or templates", adopt("files/moded", `{"mode": "0600"}`))
	s.Refused(model.Conflict, "several declarations", adopt("groups/twice", `{"gid": 3}`))
	s.Refused(model.Conflict, "would be read as template code", adopt("users/plain", `{"gecos": "${mode}"}`))
	s.Do(adopt("files/some", content))
	if got := s.Rendered(s.IDs["h00"], "two", "some"); got != string(s.content) {
		t.Errorf("the file is %q", got)
	}
}

func TestFileWithTooManyLinesIsNotAdopted(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for template, onMachine := range map[string]string{
		"a\n":                          strings.Repeat("\n", 200_001),
		`${""?left_pad(200001, "\n")}`: "a\n",
	} {
		s.Do(s.SetTemplate(template))
		s.Settle()
		s.editSiteConf(onMachine)
		s.ExpectError(s.Try(s.adopt("site.conf", new(model.Adoption))), model.Conflict, "more than 200000 lines")
	}
}
