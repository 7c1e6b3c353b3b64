package api

import (
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// organizationEndpoints returns the endpoints for organizations, which are the tenants of a cluster, and for their
// access credentials and encryption keys.
func organizationEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"organizations.list": reading(model.PermVisit, marksSecrets, listOrganizations),
		"organizations.create": {
			need:          model.PermVisit,
			clusterAdmin:  true,
			ordinaryUsers: func(cfg *Config) error { return cfg.UserOrganizations.CheckEnabled() },
			body:          objectBody,
			secrets:       marksSecrets,
			creates:       true,
			write:         withBody(createOrganization),
		},
		"organizations.show": {
			need:           model.PermVisit,
			secrets:        marksSecrets,
			whileSuspended: true,
			read:           showOrganization,
		},
		"organizations.update": changing(model.PermAdmin, marksSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			doc, err := model.Decode[struct {
				Name *string `json:"name"`
			}](c.body)
			if err != nil {
				return nil, err
			}

			// Renaming reveals which names other tenants have taken.
			if doc.Name != nil && *doc.Name != at.org.Name && !c.caller.isAdmin() {
				return nil, model.Errorf(model.Forbidden,
					"name: only a cluster administrator may rename an organization")
			}

			row, err := orchestrate.UpdateOrganization(tx, at.org.ID, c.body)
			if err != nil {
				return nil, err
			}

			if c.caller.key != nil && row.MaxKeyLifetime != at.org.MaxKeyLifetime {
				return nil, model.Errorf(model.Forbidden,
					"maxKeyLifetime: an API key cannot change how long keys work: log in as a person")
			}

			return organizationDoc(c, tx, row), nil
		}),
		"organizations.delete": {
			need:           model.PermAdmin,
			secrets:        noSecrets,
			clusterLog:     true,
			overQuota:      true,
			whileSuspended: true,
			markDeleted:    markOrganizationDeleted,
			write:          deleteOrganization,
		},
		// This replaces the secret key in the organization's access credentials.
		"access.set": acting(model.PermAdmin, holdsSecrets, func(_ *call, tx *state.Tx, at scope) (any, error) {
			return orchestrate.ResetAccess(tx, at.org.ID)
		}),
		// The seal key encrypts the organization's stored secrets. Clients use the sealing key below to encrypt a secret for
		// the server.
		"organizations.key.show": reading(model.PermAdmin, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			return orchestrate.SealKeyOf(r, at.org.ID)
		}),
		"organizations.sealing-key.show": reading(model.PermVisit, noSecrets, showSealingKey),
		"organizations.key.rotate": acting(model.PermAdmin, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			if c.flag("agents", false) {
				if err := agents.RotateAgentKeys(tx, at.org.ID); err != nil {
					return nil, err
				}
			}

			return orchestrate.RotateSealKey(tx, at.org.ID)
		}),
	}
}

// mayCreateOrganization reports whether the user who sent a request may create another organization.
func mayCreateOrganization(c *call, r state.Reader) bool {
	if c.caller.user.Admin {
		return c.caller.isAdmin()
	}

	return c.srv.cfg.UserOrganizations.CheckUser(r, c.caller.user.ID) == nil
}

func createOrganization(c *call, tx *state.Tx, _ scope, doc model.Organization) (any, error) {
	create := c.srv.cfg.UserOrganizations.Create
	if c.caller.isAdmin() {
		create = orchestrate.CreateOrganization
	}

	row, err := create(tx, doc, c.caller.user.ID, c.flag("populate", false))
	if err != nil {
		return nil, err
	}

	return document.Organization(tx, row, c.showOptions(model.AllPermissions)), nil
}

func showOrganization(c *call, r state.Reader, at scope) (any, error) {
	return organizationDoc(c, r, at.org), nil
}

// organizationDoc returns an organization's document as the caller may see it. Only its administrators see the access
// credentials and all environments. A caller whose groups are all at inner levels sees little more than the name, and
// so does everyone while the organization is suspended, except in an export.
func organizationDoc(c *call, r state.Reader, row *model.OrganizationRow) model.Organization {
	if row.Suspended != nil && !c.endpoint.exports {
		return model.Organization{
			UUID:         row.ID,
			Version:      row.Version,
			Name:         row.Name,
			Suspended:    row.Suspended,
			Environments: []string{},
			Groups:       model.GroupNames(),
			Settings:     []model.Setting{},
		}
	}

	callerGrants := c.caller.grantsOf(r, row.ID)

	// Empty ids ask for the role at the organization itself.
	permissions := callerGrants.At("", "")
	doc := document.Organization(r, row, c.showOptions(permissions))
	if c.showOptions(permissions).Obfuscate {
		doc.Access = nil
	}

	// The access credentials are secrets, so showing them must be audited.
	c.showsSecret = c.showsSecret || (permissions.Has(model.PermAdmin) && doc.Access != nil)
	if !permissions.Has(model.PermAdmin) {
		doc.Access = nil
		var visible []string
		for _, e := range lookup.All[model.EnvironmentRow](r, row.ID) {
			if callerGrants.At(e.ID, "").Has(model.PermVisit) {
				visible = append(visible, e.Name)
			}
		}

		doc.Environments = notNil(visible)
	}

	if !permissions.Has(model.PermView) {
		doc.Settings = []model.Setting{}
		doc.Description = ""
		doc.DriftRule = model.DriftRule{}
		doc.MaxKeyLifetime = ""
	}

	return doc
}

// listOrganizations lists the organizations that the caller may see. It notes which of them show secrets, so that the
// read is audited in each of their logs.
func listOrganizations(c *call, r state.Reader, _ scope) (any, error) {
	docs := []model.Organization{}
	for _, row := range c.caller.organizations(r) {
		if c.caller.grantsOf(r, row.ID).At("", "").Has(model.PermVisit) {
			c.showsSecret = false
			docs = append(docs, organizationDoc(c, r, row))
			if c.showsSecret {
				c.secretsOf = append(c.secretsOf, row.ID)
			}
		}
	}

	c.showsSecret = len(c.secretsOf) > 0
	return list(docs), nil
}

func environmentEndpoints() map[string]endpoint {
	all := objects[model.EnvironmentRow, model.Environment, *model.EnvironmentRow]{
		read:    model.PermVisit,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc:     environmentDoc,
		sees:    func(at scope, row *model.EnvironmentRow) bool { return at.grants.At(row.ID, "").Has(model.PermVisit) },
		create:  created(orchestrate.CreateEnvironment),
		update:  updated(orchestrate.UpdateEnvironment),
		remove:  orchestrate.DeleteEnvironment,
		copying: model.PermSecrets,
		clone:   orchestrate.CloneEnvironment,
	}.endpoints()

	remove := all["environments.delete"]
	clone := all["environments.clone"]
	remove.hostNeed = model.PermEdit
	remove.markDeleted = markEnvironmentDeleted
	clone.hostNeed = model.PermSecrets
	clone.parentNeed = model.PermEdit
	all["environments.delete"] = remove
	all["environments.clone"] = clone
	return all
}

// environmentDoc returns an environment as the caller may see it.
func environmentDoc(c *call, r state.Reader, at scope, row *model.EnvironmentRow) model.Environment {
	permissions := at.grants.At(row.ID, "")
	doc := document.Environment(r, row, c.showOptions(permissions))

	// A site needs only its own hosts, and there may be thousands of others.
	if !c.partOfSite {
		for _, h := range lookup.Hosts(r, row.OrgID, row.ID) {
			if permissions.Has(model.PermAdmin) || at.grants.At(row.ID, h.ID).Has(model.PermVisit) {
				doc.Hosts = append(doc.Hosts, h.Name)
			}
		}
	}

	if !permissions.Has(model.PermView) {
		doc.Settings = []model.Setting{}
		doc.Description = ""
		doc.DriftRule = model.DriftRule{}
	}

	return doc
}
