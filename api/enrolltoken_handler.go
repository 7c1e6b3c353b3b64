package api

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/enrollment"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of new tokens.
const (
	maxTokenLife = 365 * 24 * time.Hour
	maxTokenUses = 100_000
)

// tokenLife reads the lifetime of a token.
func tokenLife(s string, missing time.Duration) (time.Duration, error) {
	if s == "" {
		return missing, nil
	}

	d, err := time.ParseDuration(s)
	if err != nil || d <= 0 || d > maxTokenLife {
		return 0, model.Errorf(model.Invalid, "expires: give a time from now like 30m or 24h, up to 8760h, not %q", s)
	}

	return d, nil
}

func enrollEndpoints() map[string]endpoint {
	create := creating(auth.Manage, holdsSecrets, createEnrollToken)
	create.hostNeed = auth.ReadSecret // a machine chooses its name, and may get the secrets of the host with that name
	return map[string]endpoint{
		"enrolltokens.list": reading(auth.Manage, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			docs := []spec.EnrollToken{}
			for _, t := range state.List[model.EnrollToken](r, model.EnrollTokensOf(at.env.ID)) {
				docs = append(docs, enrollToken(r, at, t))
			}

			return list(docs), nil
		}),
		"enrolltokens.create": create,
		"enrolltokens.delete": acting(auth.Manage, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			t, ok := state.Get[model.EnrollToken](tx, c.params["id"])
			if !ok || t.EnvID != at.env.ID {
				return nil, model.Errorf(model.NotFound, "there is no enrollment token %q in environment %q",
					c.params["id"], at.env.Name)
			}

			state.Delete[model.EnrollToken](tx, t.ID)
			return nil, nil
		}),
	}
}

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
		return nil, model.Errorf(model.Invalid, "uses: give a number from 1 to %d, or 0 for any number", maxTokenUses)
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

	row, err := enrollment.SetTokenDefaults(tx, at.org.ID, id, doc.Labels, doc.Applications)
	if err != nil {
		return nil, err
	}

	if guard := at.roleGuard(tx.Untracked()); guard != nil {
		if err := guard.CheckToken(row); err != nil {
			return nil, err
		}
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

func enrollToken(r state.Reader, at scope, t *model.EnrollToken) spec.EnrollToken {
	doc := spec.EnrollToken{
		ID:           t.ID,
		Organization: at.org.Name,
		Environment:  at.env.Name,
		Uses:         t.Uses,
		Used:         t.Used,
		Expires:      model.FormatTime(t.Expires),
		Labels:       t.Labels,
		TakeOver:     t.TakeOver,
	}

	if t.HostID != "" {
		doc.Host = "(deleted or moved)"
		if h, ok := state.Get[model.HostRow](r, t.HostID); ok && h.EnvID() == at.env.ID {
			doc.Host = h.Name
		}
	}

	for _, id := range t.AppIDs {
		doc.Applications = append(doc.Applications, cmp.Or(lookup.ApplicationName(r, id), "(deleted)"))
	}

	return doc
}
