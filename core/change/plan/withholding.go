package plan

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freemarker"
)

// noteUnresolved makes every template fail that reads a setting whose references have no value. A fallback in the
// template would otherwise hide the mistake, or remove resources.
func (re *Renderer) noteUnresolved(setting resolve.Effective) {
	re.refuseVariable(setting.Key, model.Errorf(model.Invalid, "%v", setting.Problem()))
	re.sources[setting.Key] = model.Source{} // the result contains nothing of it
	if errors.Is(setting.Problem(), resolve.ErrLinkLimit) {
		re.linkErr = re.unresolved[setting.Key]
	}
}

// refuseVariable makes every template that reads a variable fail with err.
func (re *Renderer) refuseVariable(key string, err error) {
	if re.unresolved == nil {
		re.unresolved = map[string]error{}
	}

	re.unresolved[key] = err
}

// checkResolved returns a template's error err, unless the template has read a reference without a value.
func (re *Renderer) checkResolved(read freemarker.Uses, err error) error {
	err = re.blameEmptyList(read.Names, err)
	if len(re.unresolved) == 0 {
		return err
	}

	// A template that lists all variables would silently lose the links.
	if read.Any && re.linkErr != nil {
		return re.linkErr
	}

	for _, key := range slices.Sorted(maps.Keys(read.Names)) {
		if problem := re.unresolved[key]; problem != nil {
			return problem
		}
	}

	return err
}

// withUnresolved returns the variables together with the reasons why references have no value. Reading such a reference
// fails, so it must not share a cached result with a key that is merely not set. Likewise, an empty host list
// leads to other errors than a literal [].
func (re *Renderer) withUnresolved(vars variables) variables {
	if len(re.unresolved)+len(re.emptyLists) == 0 {
		return vars
	}

	vars = maps.Clone(vars)
	for key, list := range re.emptyLists {
		vars[key] = slices.Concat(vars[key], []byte(" with the empty list "+list))
	}

	for key, problem := range re.unresolved {
		vars[key] = json.RawMessage("unresolved " + problem.Error())
	}

	return vars
}

// omitsWithheld notes a withheld setting, so that reading it fails, and reports whether to leave it out of the data.
// It stays as a mask where the renderer would mask the secret anyway, so that applications can still be expanded.
func (re *Renderer) omitsWithheld(setting resolve.Effective, see resolve.See) bool {
	if re.withheld == nil {
		re.withheld = map[string]model.SecretRef{}
	}

	re.withheld[setting.Key] = setting.Stored
	if see != nil && !see(cmp.Or(setting.Owner, lookup.OwnerOfOrganizationID(setting.Stored.Owner.OrgID)), true) {
		return false
	}

	re.sources[setting.Key] = model.Source{} // the result contains nothing of it
	return true
}

// checkRead records which variables a template has read. It returns the template's error err, unless the template has
// read a withheld secret or a reference without a value. That is an error even if the template has a fallback, which
// would hide the mistake.
func (re *Renderer) checkRead(read freemarker.Uses, err error) error {
	re.readVariables = addUses(re.readVariables, read)
	for _, key := range slices.Sorted(maps.Keys(re.withheld)) {
		if read.Names[key] {
			return resolve.WithheldError(re.r, re.chain.ReaderName(), re.withheld[key], re.chain.Destination())
		}
	}

	return re.checkResolved(read, err)
}

// passwordsOf returns the secret that stands for the literal passwords of an application.
func passwordsOf(app *model.ApplicationRow) model.SecretRef {
	return model.SecretRef{Owner: lookup.OwnerOf(app), Key: model.PasswordsKey}
}

// isLiteralPasswordUser reports whether a resource is a user whose password is written in the application itself.
func isLiteralPasswordUser(res model.Resource) bool {
	user, ok := res.(*model.UserResource)
	return ok && model.BindingOf(res).Secret == "" && strings.Trim(user.Password, "!*") != ""
}

// withholdPassword returns a user without its literal password, and an error, if the application's passwords don't
// reach the host. It returns any other resource unchanged.
func (p *planner) withholdPassword(res model.Resource) (model.Resource, error) {
	to := resolve.Destination{EnvID: p.host.EnvID(), HostID: p.host.ID}
	if !isLiteralPasswordUser(res) || resolve.Reaches(p.r, passwordsOf(p.app), to) {
		return res, nil
	}

	user := *res.(*model.UserResource)
	user.Password = ""
	return &user, resolve.WithheldError(p.r, p.app.Name, passwordsOf(p.app), to)
}
