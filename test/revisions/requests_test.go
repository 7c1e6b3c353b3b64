package revisions

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

// nightWindow is a maintenance window that is closed when a cluster starts. It opens or closes whenever the clock
// advances by 12 hours.
const nightWindow = "14:00-02:00"

// request is a write that can be sent on its own or as a part of a site.
type request struct {
	method string
	path   string
	body   any
}

// fileOf returns the path of an application's file.
func fileOf(app string) string { return "/etc/" + app }

// application returns an application with a package, a file and three handlers: reload-NAME runs when the file or
// the setting v or w changes, and install-NAME and uninstall-NAME run once.
func application(name string) object {
	var commands, handlers []object
	for _, h := range []struct {
		command  string
		triggers []string
	}{
		{"install-" + name, []string{"_install"}},
		{"uninstall-" + name, []string{"_uninstall"}},
		{"reload-" + name, []string{"v", "w", "file://conf"}},
	} {
		if name == "motd" && strings.HasPrefix(h.command, "reload-") {
			h.triggers = []string{"file://conf"}
		}

		commands = append(commands, object{"collection": "commands", "name": h.command, "attributes": object{"run": "true"}})
		handlers = append(handlers, object{
			"on": h.triggers,
			"do": []object{{"action": "execute", "resource": "resource://commands/" + h.command}},
		})
	}

	return object{
		"format":     2,
		"name":       name,
		"packages":   []object{{"name": name}},
		"files":      []object{{"name": "conf", "path": fileOf(name)}},
		"parameters": []object{{"key": "v", "value": "v0"}, {"key": "w", "value": "w0"}, {"key": "x", "value": "x0"}},
		"resources":  commands,
		"handlers":   handlers,
	}
}

// withMigration adds the command migrate to an application. It has once, and its text is the setting with a key.
func withMigration(app object, key string) object {
	attributes := object{"run": "migrate", "once": true, "environment": object{"SCHEMA": "${" + key + "}"}}
	migrate := object{"collection": "commands", "name": "migrate", "attributes": attributes}
	app["resources"] = append(app["resources"].([]object), migrate)
	return app
}

func createApplication(doc object) request { return request{"POST", org + "/applications/", doc} }

func deleteApplication(name string) request {
	return request{"DELETE", org + "/applications/" + name, nil}
}

func addFile(app string, file object) request {
	return request{"POST", org + "/applications/" + app + "/files/", file}
}

func setTemplate(app, template string) request {
	return request{"POST", org + "/applications/" + app + "/files/conf/content", upload(template)}
}

// putSetting creates or replaces settings of the object at the path owner.
func putSetting(owner string, settings ...object) request {
	return request{"PUT", owner + "/settings/?no_delete=true", object{"newOrUpdatedSettings": settings}}
}

func set(owner, key, value string) request {
	return putSetting(owner, object{"key": key, "value": value})
}

func unset(owner, key string) request { return request{"DELETE", owner + "/settings/" + key, nil} }

func rolePath(name string) string { return org + "/roles/" + name }

func createRole(name, selector string, apps ...string) request {
	return request{"POST", org + "/roles/", object{"name": name, "q": selector, "applications": apps}}
}

func updateRole(name, selector string, apps ...string) request {
	return request{"PUT", rolePath(name), object{"q": selector, "applications": append([]string{}, apps...)}}
}

func setAfter(name string, after ...string) request {
	return request{"PUT", rolePath(name), object{"after": append([]string{}, after...)}}
}

func setTier(m *machine, tier string) request {
	return request{"PUT", m.path(), object{"labels": model.Labels{"tier": tier}}}
}

func install(m *machine, app string) request {
	return request{"POST", m.path() + "/applications/", object{"application": app}}
}

func uninstall(m *machine, app string) request {
	return request{"DELETE", m.path() + "/applications/" + app, nil}
}

// setWindows replaces the gates of Prod.
func setWindows(windows ...string) request {
	return request{"PUT", prod, object{"gates": model.Gates{Windows: windows}}}
}

// control returns the request that pauses, resumes, cancels, retries or reverts a rollout.
func control(id, verb string) request { return request{"PUT", rolloutPath(id) + "/_" + verb, nil} }

// action returns the request that runs an action on the hosts that match a selector.
func action(selector, name string, arguments object) request {
	body := object{"q": selector, "action": name}
	for key, value := range arguments {
		body[key] = value
	}

	return request{"POST", org + "/rollouts/_start", body}
}

// site returns the request that applies a site with several edits. coretest.DeclareSite completes it when it is sent.
func site(requests ...request) request {
	writes := []coretest.SiteEdit{}
	for _, r := range requests {
		write := coretest.SiteEdit{Method: r.method, Path: r.path}
		if content, ok := r.body.(upload); ok {
			write.Content = []byte(content)
		} else if r.body != nil {
			_ = json.Unmarshal(model.ToJSON(r.body), &write.Body) // it is an object
		}

		writes = append(writes, write)
	}

	// These tests also empty roles on purpose.
	return request{"POST", org + "/_apply?no_repair=true", object{"site": "shop", "writes": writes, "force": true}}
}

// hotfix is like site, but changes only one environment.
func hotfix(env string, requests ...request) request {
	r := site(requests...)
	r.body.(object)["hotfix"] = env
	return r
}

// promoteFrom sets the source of the environment at a path, or removes it if source is "".
func promoteFrom(env, source string) request {
	return request{"PUT", env, object{"promoteFrom": source}}
}

func promote(env string) request { return request{"POST", env + "/_promote", nil} }

// revertTo returns the environment or the organization at a path to an earlier time.
func revertTo(path string, at time.Time) request {
	return request{"POST", path + "/_revert?to=" + at.UTC().Format(time.RFC3339Nano), nil}
}

func moveHost(m *machine, env string) request {
	return request{"PUT", m.path(), object{"environment": env}}
}

func forget(m *machine) request { return request{"PUT", m.path() + "/instance/_forget", nil} }

// with adds query parameters to a request.
func (r request) with(query string) request {
	switch {
	case query == "":
	case strings.Contains(r.path, "?"):
		r.path += "&" + query
	default:
		r.path += "?" + query
	}

	return r
}

// try sends a request that may be refused.
func (c *cluster) try(r request) response {
	c.t.Helper()
	return c.send(r.method, r.path, r.body)
}

// start sends a request that must succeed, and returns the ID of its rollout, or "".
func (c *cluster) start(r request) string {
	c.t.Helper()
	return c.write(r.method, r.path, r.body)
}

// do is like start, and then lets the cluster settle.
func (c *cluster) do(r request) string {
	c.t.Helper()
	id := c.start(r)
	c.settle()
	return id
}
