package api_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Random writes in random order: the plan of each write shows exactly the changes of hosts and objects that the write
// causes, and an error of the write is also an error of its dry run.
func TestRandomPlansMatchWrites(t *testing.T) {
	longSequence(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			p := &planTester{site: newSite(t).seed().seedTypes().remembered(), rnd: rand.New(rand.NewPCG(seed, 5))}
			p.play([]exchange{
				{"POST", inAcme + "/environments/", `{"name": "Prod"}`, 201, ""},
				{"POST", inAcme + "/applications/", `{"name": "second", "files": [{"name": "f", "path": "/f"}], "services": [{"name": "nginx"}],
					"handlers": [{"name": "h", "on": ["port", "a"], "do": [{"action": "update", "resource": "file://f"}]}]}`, 201, ""},
			})

			p.enrolledHost("acme", "Prod", "db1")
			done := 0
			for range 150 {
				p.recreate()
				done += p.step()
			}

			if done < 40 || p.changed < 5 {
				t.Errorf("only %d writes were taken, and %d gave hosts changes", done, p.changed)
			}
		})
	}
}

type planTester struct {
	*site
	rnd     *rand.Rand
	changed int // writes that caused changes
}

func (p *planTester) pick(of ...string) string { return of[p.rnd.IntN(len(of))] }

// step plans a random write, does it, and compares. It returns how many writes succeeded.
func (p *planTester) step() int {
	p.t.Helper()
	w := p.random()
	headers := []string{}
	if strings.HasSuffix(w.path, "/content") {
		var kind string
		w.body, kind = form("file", w.body)
		headers = []string{"Content-Type", kind}
	}

	with := func(query string) string {
		if strings.Contains(w.path, "?") {
			return w.path + "&" + query
		}

		return w.path + "?" + query
	}

	dry := p.raw(w.method, with("dry_run=true"), w.body, headers...)
	before := p.changes()
	did := p.raw(w.method, w.path, w.body, headers...)
	what := w.method + " " + w.path + " " + w.body
	if did.status >= 300 {
		if dry.status != did.status || dry.errors(p.t) != did.errors(p.t) {
			p.t.Errorf("%s: refused with %d %s, tried with %d %s", what, did.status, did.body, dry.status, dry.body)
		}

		return 0
	}

	var plan model.Plan
	if err := json.Unmarshal([]byte(dry.body), &plan); err != nil || dry.status != 200 {
		p.t.Fatalf("%s: done with %d, tried with %d %s", what, did.status, dry.status, dry.body)
	}

	var planned, made []string
	for _, h := range plan.Hosts {
		for _, c := range h.Changes {
			line := fmt.Sprintf("%s/%s %d %s:", h.Environment, h.Host, c.OrderNum, c.Description)
			for _, t := range c.Tasks {
				line += fmt.Sprintf(" %s[%s %s %s]", t.Description, t.Type, t.Resource, t.Error)
			}

			planned = append(planned, line)
		}
	}

	for id, line := range p.changes() {
		// An unsent change that is planned again may keep the same steps. The host's name may differ in any case.
		_, old, _ := strings.Cut(before[id], " ")
		if _, current, _ := strings.Cut(line, " "); current != old || slices.Contains(planned, line) {
			made = append(made, line)
		}
	}

	slices.Sort(planned)
	slices.Sort(made)
	if !slices.Equal(planned, made) {
		p.t.Errorf("%s:\nplanned %s\n   made %s", what, strings.Join(planned, "\n        "), strings.Join(made, "\n        "))
	}

	if len(made) > 0 {
		p.changed++
	}

	p.settle()
	return 1
}

// changes returns the changes of all hosts by id, in the format of a plan.
func (p *planTester) changes() map[string]string {
	out := map[string]string{}
	view := p.db.Local()
	for _, o := range state.List[model.OrganizationRow](view, model.AllOrganizations) {
		for _, h := range state.List[model.HostRow](view, model.HostsOfOrganization(o.ID)) {
			e, _ := state.Get[model.EnvironmentRow](view, h.EnvID())
			for _, c := range state.List[model.Change](view, model.ChangesOf(h.ID)) {
				line := fmt.Sprintf("%s/%s %d %s:", e.Name, h.Name, c.OrderNum, c.Description)
				for _, t := range lookup.WithTasks(view, c).Tasks {
					line += fmt.Sprintf(" %s[%s %s %s]", t.Description, t.Type, t.Resource, t.Fail)
				}

				out[c.ID] = line
			}
		}
	}

	return out
}

// recreate restores deleted objects, so that there are always hosts with applications.
func (p *planTester) recreate() {
	for _, at := range [][2]string{{"Dev", "web1"}, {"Prod", "db1"}} {
		p.raw("POST", inAcme+"/environments/", `{"name": "`+at[0]+`"}`)
		host := inAcme + "/environments/" + at[0] + "/hosts/" + at[1]
		if p.raw("GET", host+"/instance/", "").status == 404 {
			p.enrolledHost("acme", at[0], at[1])
			p.raw("POST", host+"/applications/", `{"application": "web"}`)
			p.raw("POST", host+"/applications/", `{"application": "second"}`)
		}
	}
}

// settle finishes some of the open changes, with or without errors.
func (p *planTester) settle() {
	if p.rnd.IntN(2) == 0 {
		return
	}

	p.update(func(tx *state.Tx) error {
		for id := range p.changes() {
			c, ok := agents.EditChange(tx, id)
			if !ok || c.Done {
				continue
			}

			for i := range c.Tasks {
				c.Tasks[i].Outcome = model.OutcomeOK
			}

			last := &c.Tasks[len(c.Tasks)-1]
			if len(id)%2 == 0 && id[0]%3 == 0 {
				last.Outcome = model.OutcomeError
				last.Error = "failed"
			}

			c.Done = true
			c.Freeze()
			if err := agents.PutChange(tx, c); err != nil {
				return err
			}
		}

		return nil
	})
}

// random returns a random write, which may be invalid.
func (p *planTester) random() exchange {
	env := p.pick("Dev", "Prod", "Other")
	host := inAcme + "/environments/" + env + "/hosts/" + p.pick("web1", "db1", "new")
	app := p.pick("web", "second")
	owner := p.pick(inAcme, inAcme+"/environments/"+env, host, host+"/applications/"+app, inAcme+"/hostgroups/all",
		inAcme+"/platforms/cloud", host+"/platform")
	key := p.pick("port", "a", "tls_key")
	link := "organizations/acme/" + p.pick("", "environments/"+env+"/", "environments/"+env+"/hosts/new/",
		"hostgroups/all/") + "settings/" + p.pick("port", "a", "b")
	value := p.pick(`"value": "81"`, `"value": "82"`, `"value": null`, `"link": "`+link+`"`,
		`"link": "`+link+`", "value": "9"`, `"property": "hostname"`, `"value": "7", "schema": {"final": true}`)
	flags := p.pick("", "", "", "?trigger_application_handler=false", "?force=true")
	switch p.rnd.IntN(24) {
	case 0, 1, 2:
		return exchange{method: "POST", path: owner + "/settings/" + flags, body: `{"key": "` + key + `", ` + value + `}`}
	case 3, 4:
		return exchange{method: "PUT", path: owner + "/settings/" + key + flags, body: `{` + value + `}`}
	case 5:
		return exchange{method: "DELETE", path: owner + "/settings/" + key + flags}
	case 6:
		return exchange{
			method: "PUT",
			path:   owner + "/settings/" + p.pick("", "?no_delete=true"),
			body:   `{"newOrUpdatedSettings": [{"key": "` + key + `", ` + value + `}]}`,
		}
	case 7, 8:
		return exchange{method: "POST", path: host + "/applications/", body: `{"application": "` + app + `"}`}
	case 9:
		return exchange{method: "DELETE", path: host + "/applications/" + app + flags}
	case 10:
		return exchange{
			method: "PUT",
			path:   host + "/applications/" + app,
			body:   `{"services": [{"name": "nginx", "enabled": ` + p.pick("true", "false") + `}]}`,
		}
	case 11:
		return exchange{
			method: "PUT",
			path:   inAcme + "/applications/" + app + flags,
			body: p.pick(`{"packages": []}`, `{"packages": [{"name": "nginx"}, {"name": "curl"}]}`, `{"description": "x"}`,
				`{"services": []}`, `{"services": [{"name": "nginx", "enabled": true}]}`,
				`{"users": [{"name": "u", "password": "clear"}]}`),
		}
	case 12:
		return exchange{
			method: "POST",
			path:   inAcme + "/applications/web/files/site.conf/content",
			body:   p.pick("listen ${port}", "a ${a!}", "none ${nothing}", "${port} ${tls_key}", ""),
		}
	case 13:
		return exchange{
			method: "PUT",
			path:   inAcme + "/applications/web/parameters/Listen%20port",
			body:   `{"value": "` + p.pick("80", "90") + `"}`,
		}
	case 14:
		return exchange{method: "PUT", path: host, body: `{"environment": "` + p.pick("Dev", "Prod") + `"}`}
	case 15:
		return exchange{method: "PUT", path: host, body: `{"name": "` + p.pick("web1", "db1", "new") + `"}`}
	case 16:
		return exchange{
			method: "POST",
			path:   inAcme + "/environments/" + env + "/hosts/",
			body:   `{"name": "new", "applications": ["` + app + `"], "settings": [{"key": "` + key + `", ` + value + `}]}`,
		}
	case 17:
		return exchange{
			method: "DELETE",
			path:   p.pick(host, host+"/instance/", inAcme+"/hostgroups/all", inAcme+"/environments/"+env),
		}
	case 18:
		return exchange{
			method: "PUT",
			path:   p.pick(host+"/_clone", inAcme+"/environments/"+env+"/_clone?name=Other", host+"/compliance/_rebuild"),
		}
	case 19:
		return exchange{
			method: "PUT",
			path:   host + "/changes/" + fmt.Sprint(p.rnd.IntN(8)) + "/" + p.pick("_cancel", "_retry"),
		}
	case 20:
		return exchange{
			method: "PUT",
			path: host + "/applications/" + app + "/" +
				p.pick("handler/reload/_run", "handler/h/_run", "files/site.conf/_update", "services/nginx/_restart",
					"services/nginx/_disable", "packages/nginx/_update?release=2"),
		}
	case 21:
		return exchange{
			method: "PUT",
			path:   inAcme + "/hostgroups/all",
			body: p.pick(`{"hosts": []}`, `{"hosts": [{"environment": "Dev", "host": "web1"}]}`,
				`{"hosts": [{"environment": "Prod", "host": "db1"}, {"environment": "Dev", "host": "web1"}]}`),
		}
	case 22:
		return exchange{
			method: "POST",
			path:   inAcme + "/hostgroups/",
			body:   `{"name": "all", "hosts": [{"environment": "Dev", "host": "web1"}], "settings": [{"key": "port", "value": "5"}]}`,
		}
	}

	return exchange{
		method: "PUT",
		path:   inAcme + "/environments/" + env,
		body:   `{"name": "` + url.PathEscape(p.pick("Dev", "Prod", "Other")) + `"}`,
	}
}
