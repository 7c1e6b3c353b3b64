package api

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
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

func enrolEndpoints() map[string]endpoint {
	create := creating(auth.Manage, holdsSecrets, createEnrolToken)
	create.hostNeed = auth.ReadSecret // a machine chooses its name, and may get the secrets of the host with that name
	return map[string]endpoint{
		"enroltokens.list": reading(auth.Manage, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			docs := []spec.EnrolToken{}
			for _, t := range state.List[model.EnrolToken](r, model.EnrolTokensOf(at.env.ID)) {
				docs = append(docs, enrolToken(r, at, t))
			}
			return list(docs), nil
		}),
		"enroltokens.create": create,
		"enroltokens.delete": acting(auth.Manage, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			t, ok := state.Get[model.EnrolToken](tx, c.params["id"])
			if !ok || t.EnvID != at.env.ID {
				return nil, model.Errorf(model.NotFound, "there is no enrolment token %q in environment %q", c.params["id"], at.env.Name)
			}
			state.Delete[model.EnrolToken](tx, t.ID)
			return nil, nil
		}),
	}
}

func createEnrolToken(c *call, tx *state.Tx, at scope) (any, error) {
	if c.srv.cfg.EnrolToken == nil {
		return nil, notImplemented(c.route)
	}
	doc, err := model.Decode[spec.EnrolTokenRequest](c.body)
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
	id, token, err := c.srv.cfg.EnrolToken(tx, at.org.ID, at.env.ID, uses, tx.Now().Add(life))
	if err != nil {
		return nil, err
	}
	if err := orchestrate.SetTokenHosts(tx, at.org.ID, id, doc.Host, doc.TakeOver); err != nil {
		return nil, err
	}
	row, err := orchestrate.SetTokenDefaults(tx, at.org.ID, id, doc.Labels, doc.Applications)
	if err != nil {
		return nil, err
	}
	if guard := at.roleGuard(tx.Untracked()); guard != nil {
		if err := guard.CheckToken(row); err != nil {
			return nil, err
		}
	}
	return c.newEnrolToken(tx, at, row, token), nil
}

// newEnrolToken returns the document of a token with its secret text and the line that installs an agent.
func (c *call) newEnrolToken(r state.Reader, at scope, row *model.EnrolToken, token string) spec.EnrolToken {
	response := enrolToken(r, at, row)
	response.Token = token
	if c.srv.cfg.InstallLine != nil {
		response.Line, response.Warnings = c.srv.cfg.InstallLine(c.req, token)
	}
	return response
}

func enrolToken(r state.Reader, at scope, t *model.EnrolToken) spec.EnrolToken {
	doc := spec.EnrolToken{ID: t.ID, Organization: at.org.Name, Environment: at.env.Name, Uses: t.Uses, Used: t.Used,
		Expires: model.FormatTime(t.Expires), Labels: t.Labels, TakeOver: t.TakeOver}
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
