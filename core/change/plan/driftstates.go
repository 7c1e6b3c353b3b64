package plan

import (
	"cmp"
	"encoding/json"
	"maps"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DriftStates returns the expected and current state of a drifted resource (one that was changed on the machine)
// for the API, which calls that a compliance error. Agents report only the attributes that differ. The others are
// filled in from the desired state, because the ComodIT client prints nothing for a file without "present". If the
// resource could not be checked, the current state contains only "error".
func DriftStates(r state.Reader, drift *model.DriftRow) (expected, current json.RawMessage) {
	want := desiredState(revision.ViewOf(r, drift.HostID), drift)
	var differs, observed map[string]json.RawMessage
	if json.Unmarshal(drift.Observed, &observed) == nil && observed["error"] != nil {
		return overlay(want, json.RawMessage(`{}`)), drift.Observed
	}

	expected = overlay(want, drift.Expected)
	if json.Unmarshal(drift.Expected, &differs) != nil || json.Unmarshal(drift.Observed, &observed) != nil {
		return expected, drift.Observed
	}

	for key := range differs { // the agent's report has the observed values
		delete(want, key)
	}

	for _, key := range []string{"present", "installed"} {
		if string(observed[key]) == "false" { // a missing resource has no attributes
			keep := map[string]any{}
			for _, name := range []string{"name", "path"} {
				if v, ok := want[name]; ok {
					keep[name] = v
				}
			}

			want = keep
		}
	}

	return expected, overlay(want, drift.Observed)
}

// overlay returns base as JSON, with the fields of the object over replacing its own. It also adds the API's names for
// fields that the agent names differently. If over is not an object, it is returned unchanged.
func overlay(base map[string]any, over json.RawMessage) json.RawMessage {
	var fields map[string]json.RawMessage
	if json.Unmarshal(over, &fields) != nil {
		return over
	}

	all := maps.Clone(base)
	if all == nil {
		all = map[string]any{}
	}

	for key, v := range fields {
		all[key] = v

		// Add the names of contract section 3.6 for fields that the agent names differently.
		switch key {
		case "home":
			all["dir"] = v
		case "group":
			// Only the state of a user has a gecos field.
			if _, user := base["gecos"]; user {
				all["gid"] = v
			}
		}
	}

	return model.ToJSON(all)
}

// desiredState returns the desired state of a drifted resource, in the API's format (contract section 3.6). It returns
// nil if the resource is no longer declared. Nothing is rendered, so attributes that are templates are omitted.
func desiredState(r revision.View, drift *model.DriftRow) map[string]any {
	installed, ok := state.Find[model.InstallationRow](r, model.InstallationOf(drift.HostID, drift.AppID))
	if !ok {
		return nil
	}

	app, ok := ApplicationOn(r, installed)
	if !ok {
		return nil
	}

	res := app.Document.Resource(drift.Type, drift.Name)
	switch res := res.(type) {
	case nil:
		return nil
	case *model.Package:
		return map[string]any{"installed": !res.Absent()}
	case *model.UserResource:
		return userState(res)
	case *model.Service:
		_, want := ServiceOn(installed, res).Apply()
		delete(want, "health")
		delete(want, "startTimeout")
		return want
	}

	_, out := res.Apply()
	if e, ok := res.(*model.Entry); ok { // rendered values are in the agent's report, if they differ
		for _, t := range e.Templates() {
			delete(out, t.Attribute)
		}
	}

	// The API has a boolean "present" where tasks have "ensure", and names the resource by path or by name.
	out["present"] = out["ensure"] != "absent"
	delete(out, "ensure")
	if key := res.Ref().Key; strings.HasPrefix(key, "/") {
		out["path"] = cmp.Or(out["path"], any(key))
	} else if out["name"] == nil {
		out["name"] = key
	}

	if mode, ok := out["mode"].(string); ok { // agents report modes with four digits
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

	if login := u.PrimaryGroup(); login != "" {
		out["gid"] = login
	}

	return out
}
