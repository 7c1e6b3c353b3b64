package api

import (
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// selectHosts returns the hosts that match a selector and that the caller may read, sorted by name. An empty selector
// matches all. In a transaction it reads the committed state, so it causes no conflicts.
func (c *call) selectHosts(r state.Reader, at scope, text string) (*fleet.Selection, error) {
	selection, err := c.fleet(r, at).Select(text, c.fleetAccess(r, at))
	if err == nil {
		selection.SortByName()
	}

	return selection, err
}

// inParentheses returns the warnings about a selector as a part of an error, or "" without any.
func inParentheses(warnings []string) string {
	if len(warnings) == 0 {
		return ""
	}

	return " (" + strings.Join(warnings, "; ") + ")"
}

func (c *call) fleet(r state.Reader, at scope) *fleet.Fleet { return c.srv.cfg.Fleet.Get(r, at.org.ID) }

// fleetAccess returns what the caller may see of hosts. A query that looks into documents with secrets counts as
// reading secrets.
func (c *call) fleetAccess(r state.Reader, at scope) fleet.Access {
	masked := c.maskSecrets || c.flag("obfuscate", false)
	access := at.fleetAccess(c.sees(state.Committed(r), at))
	secrets := access.Secrets
	access.Secrets = func(envID, hostID string) bool {
		may := !masked && secrets(envID, hostID)
		c.showsSecret = c.showsSecret || (may && c.isRead())
		return may
	}

	return access
}

func (at scope) fleetAccess(see resolve.See) fleet.Access {
	return fleet.Access{
		Read:     func(envID, hostID string) bool { return at.grants.At(envID, hostID).Has(model.PermView) },
		Secrets:  at.mayExecute,
		Settings: see,
		Complete: at.grants.Everywhere().Has(model.PermView),
	}
}
