package api

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of new tokens.
const (
	maxTokenLife = 365 * 24 * time.Hour
	maxTokenUses = 100_000
)

// tokenLife parses the lifetime of a token, and returns missing if s is empty.
func tokenLife(s string, missing time.Duration) (time.Duration, error) {
	if s == "" {
		return missing, nil
	}

	d, err := time.ParseDuration(s)
	if err != nil || d <= 0 || d > maxTokenLife {
		return 0, model.Errorf(model.Invalid, "expires: specify a time from now like 30m or 24h, up to 8760h, not %q", s)
	}

	return d, nil
}

// enrollEndpoints returns the endpoints for an environment's enrollment tokens, with which an agent joins as a host.
func enrollEndpoints() map[string]endpoint {
	return throughoutEnvironment(map[string]endpoint{
		"enrolltokens.list": reading(model.PermDeploy, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			docs := []spec.EnrollToken{}
			for _, token := range state.List[model.EnrollToken](r, model.EnrollTokensOf(at.env.ID)) {
				docs = append(docs, enrollToken(r, at, token))
			}

			return list(docs), nil
		}),
		"enrolltokens.create": creating(model.PermDeploy, holdsSecrets, createEnrollToken),
		"enrolltokens.delete": acting(model.PermDeploy, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			token, ok := state.Get[model.EnrollToken](tx, c.params["id"])
			if !ok || token.EnvID != at.env.ID {
				return nil, model.Errorf(model.NotFound, "there is no enrollment token %q in environment %q",
					c.params["id"], at.env.Name)
			}

			state.Delete[model.EnrollToken](tx, token.ID)
			return nil, nil
		}),
	})
}

// throughoutEnvironment makes endpoints require their permission on every host of the environment too, because a
// machine can ask to become any of them.
func throughoutEnvironment(all map[string]endpoint) map[string]endpoint {
	for name, e := range all {
		e.hostNeed = e.need
		all[name] = e
	}

	return all
}

// createEnrollToken creates an enrollment token and returns it with its secret, which is shown only this once. By
// default it enrolls one machine within 24 hours.
//
// An agent presents the token to join the environment as a host.
func createEnrollToken(c *call, tx *state.Tx, at scope) (any, error) {
	if c.srv.cfg.EnrollToken == nil {
		return nil, notImplemented(c.route)
	}

	doc, err := model.Decode[spec.EnrollTokenRequest](c.body)
	if err != nil {
		return nil, err
	}

	uses := 1
	if doc.Uses != nil {
		uses = *doc.Uses
	}

	if uses < 0 || uses > maxTokenUses {
		return nil, model.Errorf(model.Invalid, "uses: specify a number from 1 to %d, or 0 for any number", maxTokenUses)
	}

	life, err := tokenLife(doc.Expires, 24*time.Hour)
	if err != nil {
		return nil, err
	}

	id, token, err := c.srv.cfg.EnrollToken(tx, at.org.ID, at.env.ID, uses, tx.Now().Add(life))
	if err != nil {
		return nil, err
	}

	if err := enrollment.SetTokenHosts(tx, at.org.ID, id, doc.Host, doc.TakeOver); err != nil {
		return nil, err
	}

	// Ephemeral hosts need no further permission, because this route and retiring a host both require deploy.
	if err := enrollment.SetTokenModes(tx, at.org.ID, id, doc.Observe, doc.Ephemeral); err != nil {
		return nil, err
	}

	row, err := enrollment.SetTokenDefaults(tx, at.org.ID, id, doc.Labels, doc.Applications)
	if err != nil {
		return nil, err
	}

	return newEnrollToken(c, tx, at, row, token), nil
}

// newEnrollToken returns the document of a token with its secret text and the line that installs an agent.
func newEnrollToken(c *call, r state.Reader, at scope, row *model.EnrollToken, token string) spec.EnrollToken {
	response := enrollToken(r, at, row)
	response.Token = token
	if c.srv.cfg.InstallLine != nil {
		response.Line, response.Warnings = c.srv.cfg.InstallLine(c.req, token)
	}

	return response
}

// enrollToken returns the document of an enrollment token, without its secret. It uses placeholders for a host or an
// application that no longer exists.
func enrollToken(r state.Reader, at scope, token *model.EnrollToken) spec.EnrollToken {
	doc := spec.EnrollToken{
		ID:           token.ID,
		Organization: at.org.Name,
		Environment:  at.env.Name,
		Uses:         token.Uses,
		Used:         token.Used,
		Expires:      model.FormatTime(token.Expires),
		Labels:       token.Labels,
		TakeOver:     token.TakeOver,
		Observe:      token.Observe,
		Ephemeral:    token.Ephemeral,
	}

	// A token gets its owner at the end of the request that creates it.
	doc.Owner = cmp.Or(account.ActorName(r, token.OwnedBy), token.Creator)
	doc.OwnerProblem = access.TokenReason(r, token)
	if token.HostID != "" {
		doc.Host = "(deleted or moved)"
		if h, ok := state.Get[model.HostRow](r, token.HostID); ok && h.EnvID() == at.env.ID {
			doc.Host = h.Name
		}
	}

	for _, id := range token.AppIDs {
		doc.Applications = append(doc.Applications, cmp.Or(lookup.ApplicationName(r, id), "(deleted)"))
	}

	return doc
}
