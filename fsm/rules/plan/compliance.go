package plan

import (
	"cmp"
	"encoding/json"
	"maps"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ComplianceStates returns the expected and current state of a drifted resource for the API. Agents report only the
// attributes that differ. The others are filled in from the desired state, because the ComodIT client prints nothing
// for a file without "present". If the resource could not be checked, the current state contains only "error".
func ComplianceStates(r state.Reader, c *model.ComplianceRow) (expected, current json.RawMessage) {
	want := desiredState(r, c)
	var differs, found map[string]json.RawMessage
	if json.Unmarshal(c.Observed, &found) == nil && found["error"] != nil {
		return overlay(want, json.RawMessage(`{}`)), c.Observed
	}

	expected = overlay(want, c.Expected)
	if json.Unmarshal(c.Expected, &differs) != nil || json.Unmarshal(c.Observed, &found) != nil {
		return expected, c.Observed
	}

	for key := range differs { // the agent's report has the observed values
		delete(want, key)
	}

	for _, key := range []string{"present", "installed"} {
		if string(found[key]) == "false" { // a missing resource has no attributes
			keep := map[string]any{}
			for _, name := range []string{"name", "path"} {
				if v, ok := want[name]; ok {
					keep[name] = v
				}
			}

			want = keep
		}
	}

	return expected, overlay(want, c.Observed)
}

// overlay returns base as JSON, with the fields of the object over replacing its own. It also adds the API's names for
// fields that the agent names differently. If over is not an object, it is returned unchanged.
func overlay(base map[string]any, over json.RawMessage) json.RawMessage {
	var m map[string]json.RawMessage
	if json.Unmarshal(over, &m) != nil {
		return over
	}

	all := maps.Clone(base)
	if all == nil {
		all = map[string]any{}
	}

	for key, v := range m {
		all[key] = v

		// Add the names of contract section 3.6 for fields that the agent names differently.
		switch key {
		case "home":
			all["dir"] = v
		case "group":
			if _, user := base["gecos"]; user {
				all["gid"] = v
			}
		}
	}

	return model.ToJSON(all)
}

// desiredState returns the desired state of the resource of a compliance error, in the API's format (contract section
// 3.6). It returns nil if the resource is no longer declared. Nothing is rendered, so attributes that are templates are
// omitted.
func desiredState(r state.Reader, c *model.ComplianceRow) map[string]any {
	ctx, ok := state.Find[model.ContextRow](r, model.ContextOf(c.HostID, c.AppID))
	if !ok {
		return nil
	}

	app, ok := ApplicationOn(r, ctx)
	if !ok {
		return nil
	}

	res := app.Document.Resource(c.Type, c.Name)
	switch res := res.(type) {
	case nil:
		return nil
	case *model.Package:
		return map[string]any{"installed": !res.Absent()}
	case *model.UserResource:
		return userState(res)
	case *model.Service:
		_, want := ServiceOn(ctx, res).Apply()
		return want
	}

	_, out := res.Apply()
	if e, ok := res.(*model.Entry); ok { // rendered values are in the agent's report, if they differ
		for _, t := range e.Templates() {
			delete(out, t.Attribute)
		}
	}

	out["present"] = out["ensure"] != "absent"
	delete(out, "ensure")
	if key := res.Ref().Key; strings.HasPrefix(key, "/") {
		out["path"] = cmp.Or(out["path"], any(key))
	} else if out["name"] == nil {
		out["name"] = key
	}

	if mode, ok := out["mode"].(string); ok { // the format of agents
		out["mode"] = strings.Repeat("0", max(0, 4-len(mode))) + mode
	}

	return out
}

func userState(u *model.UserResource) map[string]any {
	out := map[string]any{
		"present": true,
		"name":    u.Name,
		"groups":  u.Groups,
		"dir":     u.Home,
		"shell":   u.Shell,
		"gecos":   u.FullName,
	}

	if u.Groups == nil {
		out["groups"] = []string{}
	}

	if u.UID != nil && *u.UID >= 0 {
		out["uid"] = strconv.Itoa(*u.UID)
	}

	if login := u.Login(); login != "" {
		out["gid"] = login
	}

	return out
}
