package enrollment

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SetTokenDefaults sets the labels and applications that a host receives when it enrolls with a token, and returns the
// updated token. It can fail with an Invalid error, or a NotFound error if the token does not exist.
func SetTokenDefaults(
	tx *state.Tx, orgID, tokenID string, labels model.Labels, applications []string,
) (*model.EnrollToken, error) {
	token, ok := state.Edit[model.EnrollToken](tx, tokenID)
	if !ok || token.OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "unknown enrollment token")
	}

	if err := labels.Validate(); err != nil {
		return nil, err
	}

	token.Labels = labels

	// Applications are stored by id, so that the token survives a rename.
	token.AppIDs = nil
	for _, name := range applications {
		app, err := lookup.ByName[model.ApplicationRow](tx, orgID, name)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "application %q does not exist: create it first", name)
		}

		if !slices.Contains(token.AppIDs, app.ID) {
			token.AppIDs = append(token.AppIDs, app.ID)
		}
	}

	return token, state.Put(tx, token)
}

// minEphemeral leaves an ephemeral host time to reboot.
const minEphemeral = 5 * time.Minute

// SetTokenModes sets whether the hosts that enroll with a token are observed, and after how long offline they are
// retired, which is "" for never. Call it after SetTokenHosts. It can fail with a NotFound or Invalid error.
func SetTokenModes(tx *state.Tx, orgID, tokenID string, observe bool, ephemeral string) error {
	token, ok := state.Edit[model.EnrollToken](tx, tokenID)
	if !ok || token.OrgID != orgID {
		return model.Errorf(model.NotFound, "unknown enrollment token")
	}

	switch {
	case ephemeral == "":
	case model.ParseDuration(ephemeral) < minEphemeral || len(ephemeral) > 20:
		return model.Errorf(model.Invalid, "ephemeral is %.40q: specify a duration of at least 5m, so that a host "+
			"survives a reboot", ephemeral)
	case token.HostID != "" || token.TakeOver:
		return model.Errorf(model.Invalid, "an ephemeral token is for new hosts, because Muster will delete them: "+
			"omit host and takeOver")
	}

	token.Observe = observe
	token.Ephemeral = ephemeral
	return state.Put(tx, token)
}

// SetTokenHosts controls which existing hosts a machine may become with a token. If host is not empty, the token works
// only for that host, and must be single-use. If takeOver is set, a machine may claim any host without a machine, even
// one with secrets or its own labels. It can fail with an Invalid error, a NotFound error if the token or the host does
// not exist, or a Conflict error if the host has a machine.
func SetTokenHosts(tx *state.Tx, orgID, tokenID, host string, takeOver bool) error {
	token, ok := state.Edit[model.EnrollToken](tx, tokenID)
	if !ok || token.OrgID != orgID {
		return model.Errorf(model.NotFound, "unknown enrollment token")
	}

	token.TakeOver = takeOver
	if host == "" {
		return state.Put(tx, token)
	}

	if takeOver || token.Uses != 1 {
		return model.Errorf(model.Invalid,
			"a token for one host works once, and for no other host: omit uses and takeOver")
	}

	found, err := lookup.HostByName(tx, orgID, token.EnvID, host)
	if err != nil {
		return err
	}

	if _, ok := state.Get[model.MachineRow](tx, found.ID); ok {
		return model.Errorf(model.Conflict,
			"the host %q has a machine already: use muster agent reenroll, or muster token create --machine while it is "+
				"provisioned",
			host)
	}

	token.HostID = found.ID
	return state.Put(tx, token)
}

// applyTokenDefaults installs a token's applications on a host. An application that only a role had installed becomes
// the host's own.
func applyTokenDefaults(tx *state.Tx, t *model.EnrollToken, hostID string) error {
	for _, id := range t.AppIDs {
		app, err := lookup.ByID[model.ApplicationRow](tx, t.OrgID, id)
		if err != nil {
			return model.Errorf(model.Conflict, "an application of the enrollment token was deleted: ask for a new token")
		}

		installation, installed := state.Find[model.InstallationRow](tx, model.InstallationOf(hostID, id))
		if installed && !installation.ByRole {
			continue
		}

		if _, err := orchestrate.InstallApplication(tx, t.OrgID, hostID,
			model.ApplicationContext{Application: app.Name}); err != nil {
			return err
		}
	}

	return nil
}
