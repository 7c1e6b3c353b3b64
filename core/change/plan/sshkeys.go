package plan

import (
	"bytes"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SentPublicKey returns the public key for the private key that an installation was sent in a parameter. It returns ""
// if there is none, or if the machine may not have it.
func SentPublicKey(view revision.View, installed *model.InstallationRow, key string) string {
	host, ok := state.Get[model.HostRow](view, installed.HostID)
	if !ok || host.Observed || isUnapplied(view, installed) {
		return ""
	}

	target, _ := TargetOf(view, host.ID)
	changes := slices.Clone(state.List[model.Change](view, model.OpenChangesOf(host.ID)))
	slices.SortFunc(changes, func(a, b *model.Change) int { return a.OrderNum - b.OrderNum })
	isOwn := func(task model.Task) bool { return task.AppID == installed.AppID }
	for _, change := range changes {
		if change.IsUnsentConfiguration() {
			target = LoadTarget(view, host.OrgID, change.From)
			break
		}

		if slices.ContainsFunc(lookup.WithTasks(view, change).Tasks, isOwn) {
			return ""
		}
	}

	sent, _ := target.find(installed.AppID)
	if sent.working() == "" {
		return ""
	}

	private, _ := loadRecording(view, host, installed.AppID, sent.working()).chain(view).Get(view, key)
	public, _ := model.PublicKeyOf(private.Value) // the host's own change reports an invalid key
	return public
}

// isUnapplied reports whether a machine may lack a part of an application that counts as sent.
func isUnapplied(view revision.View, installed *model.InstallationRow) bool {
	for _, failure := range HostFailures(view, installed.HostID) {
		if failure.AppID == installed.AppID {
			return true
		}
	}

	row, ok := state.Get[model.NotAppliedRow](view, installed.HostID)
	return ok && slices.Contains(slices.Concat(row.Unsent, row.Broken), lookup.ApplicationName(view, installed.AppID))
}

// preparePrivateKeys checks the variables for the parameters with "generate: ssh", so that a template fails if it reads
// something else than a key. It also restores a key's final newline, without which OpenSSH refuses the file.
func (re *Renderer) preparePrivateKeys(chain resolve.Chain, vars variables) {
	app := chain.Template()
	if app == nil {
		return
	}

	for _, param := range app.Document.Parameters {
		value := vars[param.Key]
		if param.Generate != model.GenerateSSH || value == nil || string(value) == lookup.Mask {
			continue
		}

		if _, err := model.PublicKeyOf(value); err != nil {
			re.refuseVariable(param.Key, model.Errorf(model.Invalid, "parameter %s: %v", param.Key, err))
		} else if !bytes.HasSuffix(value, []byte(`\n"`)) {
			vars[param.Key] = slices.Concat(value[:len(value)-1], []byte(`\n"`))
		}
	}
}
