package api

import (
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// hostEndpoints returns the endpoints for the hosts of an environment. In addition to the generic ones, the list
// accepts a selector in the query parameter q, and a host can be cloned.
func hostEndpoints() map[string]endpoint {
	doc := func(c *call, r state.Reader, at scope, row *model.HostRow) model.Host {
		host := document.Host(r, row, c.showOptions(at.grants.At(row.EnvID(), row.ID)))

		if len(host.Failed) > 0 {
			host.Failure = document.Failure(r, row.ID).For(at.sees(r, c.maskSecrets).Secrets)
		}

		if c.route.Name == "hosts.show" {
			host.Revisions = hostRevisions(c, r, at, row.ID)
		}

		return host
	}

	all := objects[model.HostRow, model.Host, *model.HostRow]{
		read:    model.PermView,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc:     doc,
		inEnv:   true,
		sees:    scope.mayRead,
		create: func(_ *call, tx *state.Tx, at scope, doc model.Host) (*model.HostRow, error) {
			return orchestrate.CreateHost(tx, at.org.ID, at.env.ID, doc)
		},
		update: func(c *call, tx *state.Tx, at scope, id string) (*model.HostRow, error) {
			if err := checkMove(c, tx, at); err != nil {
				return nil, err
			}

			return orchestrate.UpdateHost(tx, at.org.ID, id, c.body)
		},
		remove: orchestrate.DeleteHost,
	}.endpoints()

	// Wrap the generic list handler, which knows no selectors.
	listAll := all["hosts.list"].read
	all["hosts.list"] = reading(model.PermVisit, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
		if !c.query.Has("q") {
			return listAll(c, r, at)
		}

		selection, err := c.selectHosts(r, at, c.query.Get("q"))
		if err != nil {
			return nil, err
		}

		var docs []model.Host
		for _, h := range selection.Hosts {
			// A selector matches hosts in the whole organization.
			if h.Row.EnvID() == at.env.ID {
				docs = append(docs, doc(c, r, at, h.Row))
			}
		}

		return list(docs), nil
	})

	// A clone includes the host's secret settings, and is created in the host's environment.
	all["hosts.clone"] = endpoint{
		need:       model.PermSecrets,
		parentNeed: model.PermEdit,
		secrets:    marksSecrets,
		copies:     true,
		write: func(c *call, tx *state.Tx, at scope) (any, error) {
			row, err := orchestrate.CloneHost(tx, at.org.ID, at.host.ID)
			if err != nil {
				return nil, err
			}

			return doc(c, tx, at, row), nil
		},
	}

	return all
}

// checkMove checks whether an update may move a host to the environment in the body. The caller must be allowed to
// create hosts there. A missing or hidden environment returns Invalid, because the published client would report
// NotFound as a missing host.
func checkMove(c *call, r state.Reader, at scope) error {
	doc, err := model.Decode[struct {
		Environment string `json:"environment"`
	}](c.body)
	to := doc.Environment
	if err != nil || to == "" || to == at.env.Name {
		return nil //nolint:nilerr // a value of the wrong type is refused with the rest of the document
	}

	return at.checkMayMoveTo(r, at.host, to)
}

// checkMayMoveTo checks that the caller may move a host to the environment named to, and would not gain access to its
// secrets by that.
func (at scope) checkMayMoveTo(r state.Reader, h *model.HostRow, to string) error {
	var permissions, after model.Permissions
	if env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, to); err == nil {
		permissions = at.grants.At(env.ID, "")
		after = at.grants.At(env.ID, h.ID)
	}

	switch {
	case !permissions.Has(model.PermVisit):
		return model.Errorf(model.Invalid, "environment %q does not exist: the host cannot move there", to)
	case !permissions.Has(model.PermEdit):
		return errForbidden()
	case after.Has(model.PermSecrets) && !at.grants.At(h.EnvID(), h.ID).Has(model.PermSecrets):
		return model.Errorf(model.Forbidden, "in environment %q you would see the secrets of host %q, "+
			"which you may not see here: ask an administrator of the organization", to, h.Name)
	}

	return nil
}

// contextEndpoints returns the endpoints for the applications that are installed on a host. ComodIT calls such an
// installation, together with its settings, an application context.
func contextEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.applications.list": reading(model.PermView, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			docs := []model.ApplicationContext{}
			for _, row := range lookup.Installations(r, at.org.ID, at.host.ID) {
				docs = append(docs, document.ApplicationContext(r, row, c.showOptions(at.permissions)))
			}

			return list(docs), nil
		}),
		"host.applications.create": creating(model.PermEdit, marksSecrets, withBody(installApplication)),
		"host.applications.show": reading(model.PermView, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			row, _, err := lookup.InstallationByName(r, at.org.ID, at.host.ID, c.params["app"])
			return contextResponse(c, r, at, row, err)
		}),
		"host.applications.update": changing(model.PermEdit, marksSecrets,
			func(c *call, tx *state.Tx, at scope) (any, error) {
				row, err := orchestrate.UpdateContext(tx, at.org.ID, at.host.ID, c.params["app"], c.body, c.trigger())
				return contextResponse(c, tx, at, row, err)
			}),
		"host.applications.delete":               acting(model.PermEdit, noSecrets, uninstallApplication),
		"host.applications.files.show":           reading(model.PermSecrets, marksSecrets, showRenderedFile),
		"host.applications.origin-settings.show": reading(model.PermView, marksSecrets, showSettingOrigin),
	}
}

func installApplication(c *call, tx *state.Tx, at scope, doc model.ApplicationContext) (any, error) {
	// Only the server may mark an application as installed by a role.
	doc.ByRole = false
	if err := addIfMissing(c, tx, at, doc.Application); err != nil {
		return nil, err
	}

	row, err := orchestrate.InstallApplication(tx, at.org.ID, at.host.ID, doc)
	return contextResponse(c, tx, at, row, err)
}

func uninstallApplication(c *call, tx *state.Tx, at scope) (any, error) {
	trigger := c.trigger()
	trigger.Purge = c.flag("purge", false)

	// If the result of flag depends on its default, the value is invalid.
	if c.query.Has("purge") && trigger.Purge != c.flag("purge", true) {
		return nil, model.Errorf(model.Invalid, "purge: specify true or false, not %.40q; nothing was done",
			c.query.Get("purge"))
	}

	return nil, orchestrate.UninstallApplication(tx, at.org.ID, at.host.ID, c.params["app"], trigger)
}

// showRenderedFile renders an application's file for a host. Values that the caller may not see are masked.
func showRenderedFile(c *call, r state.Reader, at scope) (any, error) {
	content, err := plan.RenderHostFile(r, at.org.ID, at.host.ID, c.params["app"], c.params["file"], c.sees(r, at))
	c.showsSecret = !c.flag("obfuscate", false)
	return raw(content), err
}

// showSettingOrigin returns the value that a key has for an application on a host, and where that value is set. The
// value is omitted or masked as far as the caller may not see it.
func showSettingOrigin(c *call, r state.Reader, at scope) (any, error) {
	origin, err := resolve.Origin(r, at.org.ID, at.host.ID, c.params["app"], c.params["key"])
	if err != nil {
		return nil, err
	}

	// canSee(owner, secret) reports whether the caller may see an owner's ordinary settings, or its secret ones.
	canSee := c.shows(r, at)
	switch source := origin.Source; {
	case source.Owner.ID == "":
		// The value is a parameter's default or has references. It may depend on other settings, so let Explain mask it.
		installed, _, _ := lookup.InstallationByName(r, at.org.ID, at.host.ID, c.params["app"]) // Origin has found it
		explanation, err := plan.Explain(r, lookup.OwnerOf(installed), origin.Key, canSee)
		origin.Value = explanation.Value
		return origin, err
	case !canSee(source.Owner, false):
		origin.Value = nil
	case canSee(source.Owner, source.Secret):
		// There is nothing to hide.
	// The whole value is secret, and the caller did not ask for a mask in its place.
	case origin.Secrecy.Whole() && !c.flag("obfuscate", false):
		return nil, errForbidden()
	default:
		origin.Value = origin.Secrecy.Mask(origin.Value)
	}

	return origin, nil
}

func contextResponse(c *call, r state.Reader, at scope, row *model.InstallationRow, err error) (any, error) {
	if err != nil {
		return nil, err
	}

	return document.ApplicationContext(r, row, c.showOptions(at.permissions)), nil
}
