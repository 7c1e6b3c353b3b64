package delivery

import (
	"fmt"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckPublicKey returns an error unless the publicKey of a host list is empty, or names a parameter that has
// "generate: ssh" and that its application reads.
func CheckPublicKey(r state.Reader, orgID, publicKey string) error {
	if publicKey == "" {
		return nil
	}

	name, key := model.SplitKey(publicKey)
	app, ok := state.Find[model.ApplicationRow](r, model.ObjectNamed(orgID, name))
	switch {
	case !ok:
		return fmt.Errorf("publicKey: application %.80q not found: specify the application that has the private key", name)
	case !model.GeneratesSSHKey(app, key):
		return fmt.Errorf("publicKey: application %s has no parameter %.80q with generate: ssh: add it, or name another one",
			name, key)
	case !plan.Reads(r, app.ID, []string{key}):
		return fmt.Errorf("publicKey: application %s never reads %q, so no host would receive a key: write it to a file",
			name, key)
	}

	return nil
}

// keyInstallation returns the installation that has a host's private key for a list, and the parameter's key. The
// installation is nil if the view lacks the application or the parameter.
func (o *Roster) keyInstallation(list *hostList, view revision.View) (*model.InstallationRow, string) {
	name, key := model.SplitKey(list.publicKey)
	installed, app, err := lookup.InstallationByName(view, o.orgID, view.HostID(), name)
	if err != nil || !model.GeneratesSSHKey(app, key) {
		return nil, ""
	}

	return installed, key
}

// publishedKey returns the public key with which a host belongs in a list, or "" if it has none.
func (o *Roster) publishedKey(list *hostList, view revision.View) string {
	installed, key := o.keyInstallation(list, view)
	if installed == nil {
		return ""
	}

	if public := plan.SentPublicKey(view, installed, key); public != "" {
		return public
	}

	// Until a new key has arrived, the machine still uses the one that it has published.
	return list.members()[o.nameOf(view.HostID())].PublicKey
}
