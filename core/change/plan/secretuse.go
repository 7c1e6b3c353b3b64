package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SecretUse is a secret that the templates of a host's application, platform or distribution mention.
type SecretUse struct {
	model.SecretRef

	Reader     model.TemplatedRow
	IsRead     bool // a rendering for the host reads it; otherwise it is only in a branch that isn't taken
	IsWithheld bool // it doesn't reach the host
}

// SecretUses returns the secrets that the templates in a host's view mention, except for those for which skip returns
// true. It renders the applications that mention any, with masks for what see hides. With SeePublic, the result
// therefore doesn't depend on the value of any secret.
func SecretUses(view revision.View, see resolve.See, skip func(model.SecretRef) bool) (uses []SecretUse) {
	host, ok := state.Get[model.HostRow](view, view.HostID())
	if !ok {
		return nil
	}

	finder := secretFinder{view: view, see: see, skip: skip, locator: resolve.NewLocator(view, host.OrgID)}
	for _, installed := range InstallationsByPosition(view, host.ID) {
		uses = append(uses, finder.inApplication(installed)...)
	}

	for _, owner := range resolve.MachineOwners(view, host) {
		uses = append(uses, finder.inMachineFiles(owner)...)
	}

	return uses
}

// secretFinder holds the arguments of SecretUses.
type secretFinder struct {
	view    revision.View
	see     resolve.See
	skip    func(model.SecretRef) bool
	locator resolve.Locator
}

// secretsAt returns the chain of an owner, and its effective settings that are secret and not skipped.
func (f secretFinder) secretsAt(owner model.Owner) (resolve.Chain, []resolve.Effective) {
	chain := resolve.ListedChain(f.view, owner)
	return chain, slices.DeleteFunc(f.locator.Secrets(chain), func(e resolve.Effective) bool { return f.skip(e.Stored) })
}

func (f secretFinder) inApplication(installed *model.InstallationRow) (uses []SecretUse) {
	app, _ := state.Get[model.ApplicationRow](f.view, installed.AppID)
	chain, secrets := f.secretsAt(lookup.OwnerOf(installed))
	secrets = slices.DeleteFunc(secrets, func(e resolve.Effective) bool { return !readsAny(f.view, app, []string{e.Key}) })
	mayHavePasswords := len(app.Document.Users) > 0 && !f.skip(passwordsOf(app))
	if len(secrets) == 0 && !mayHavePasswords {
		return nil
	}

	p := newPlanner(f.view, installed)
	if mayHavePasswords && slices.ContainsFunc(p.app.Document.Resources(), isLiteralPasswordUser) {
		isWithheld := !resolve.Reaches(f.view, passwordsOf(app), chain.Destination())
		uses = append(uses, SecretUse{SecretRef: passwordsOf(app), Reader: app, IsRead: true, IsWithheld: isWithheld})
	}

	if len(secrets) == 0 {
		return uses
	}

	p.data = newRenderer(f.view, p.host, lookup.OwnerOf(installed), f.see)
	p.applyAll()
	for _, e := range secrets {
		// A template that looks at all variables doesn't find a withheld one.
		isRead := p.data.readVariables.Names[e.Key] || (p.data.readVariables.Any && !e.IsWithheld)
		uses = append(uses, SecretUse{SecretRef: e.Stored, Reader: app, IsRead: isRead, IsWithheld: e.IsWithheld})
	}

	return uses
}

// inMachineFiles finds the secrets in the files of a host's platform or distribution. Those cannot be rendered without
// a driver, so every variable that they name counts as read.
func (f secretFinder) inMachineFiles(owner model.Owner) (uses []SecretUse) {
	chain, secrets := f.secretsAt(owner)
	if len(secrets) == 0 || chain.Templated == nil {
		return nil
	}

	files := *chain.Templated.FileList()
	for i := range files {
		read := usesOf(f.view, chain.Templated, &files[i])
		for _, e := range secrets {
			if read.Reads(e.Key) {
				use := SecretUse{
					SecretRef:  e.Stored,
					Reader:     chain.Templated,
					IsWithheld: e.IsWithheld,
					IsRead:     read.Names[e.Key],
				}
				uses = append(uses, use)
			}
		}
	}

	return uses
}

// ForeignSecrets returns the uses of the secrets that are set above a host or elsewhere. It doesn't depend on the value
// of any secret.
func ForeignSecrets(view revision.View) []SecretUse {
	return SecretUses(view, resolve.SeePublic, func(secret model.SecretRef) bool {
		return resolve.DestinationOf(view, secret.Owner).HostID == view.HostID()
	})
}

// NewSecrets compares two results of ForeignSecrets, and returns the secrets that the host gains. A secret is new if
// its templates start to read it, or start to mention it: a condition that is false today may be true tomorrow.
func NewSecrets(before, after []SecretUse) (gained []model.SecretRef) {
	for _, use := range after {
		had := slices.ContainsFunc(before, func(old SecretUse) bool {
			return old.SecretRef == use.SecretRef && !old.IsWithheld && (old.IsRead || !use.IsRead)
		})
		if !had && !use.IsWithheld && !slices.Contains(gained, use.SecretRef) {
			gained = append(gained, use.SecretRef)
		}
	}

	return gained
}
