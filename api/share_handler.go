package api

import (
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// shareEndpoints returns the endpoints for shared secrets and isolated environments. The permission for a share is
// checked where its secret is set, so the caller needs none in the organization itself.
func shareEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"shares.list": reading(model.PermVisit, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			return list(access.ListShares(r, at.org, at.grants)), nil
		}),
		"shares.add": changing(model.PermVisit, noSecrets,
			withBody(func(c *call, tx *state.Tx, at scope, doc model.Share) (any, error) {
				c.summary = "shared " + doc.Setting + " with " + doc.With
				return nil, access.Share(tx, at.org, doc, at.grants)
			})),
		"shares.remove": changing(model.PermVisit, noSecrets,
			withBody(func(c *call, tx *state.Tx, at scope, doc model.Share) (any, error) {
				c.summary = "stopped sharing " + doc.Setting + " with " + doc.With
				return nil, access.Unshare(tx, at.org, doc, at.grants)
			})),
		"environments.isolate": acting(model.PermAdmin, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			c.summary = "isolated environment " + at.env.Name
			return nil, access.Isolate(tx, at.env.ID)
		}),
		"environments.unisolate": acting(model.PermAdmin, noSecrets, endIsolation),
	}
}

func endIsolation(c *call, tx *state.Tx, at scope) (any, error) {
	if !at.grants.At("", "").Has(model.PermAdmin) {
		return nil, model.Errorf(model.Forbidden, "ending the isolation of %s gives it all of the organization's secrets, "+
			"so only an administrator of the organization may do that", at.env.Name)
	}

	c.summary = "ended the isolation of environment " + at.env.Name
	return nil, access.SetIsolated(tx, at.env.ID, false)
}

// showSealingKey returns the public key for sealed values, and the place of the setting in the query, if there is one.
func showSealingKey(c *call, r state.Reader, at scope) (any, error) {
	key, err := orchestrate.SealingKeyOf(r, at.org.ID)
	if err != nil || !c.query.Has("setting") {
		return key, err
	}

	setting, err := access.FindSetting(r, at.org, c.query.Get("setting"), at.grants)
	if err != nil {
		return nil, err
	}

	key.Place = model.SealedPlace(setting)
	return key, nil
}
