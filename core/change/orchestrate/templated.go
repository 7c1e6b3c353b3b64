package orchestrate

import (
	"fmt"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// editTemplated returns a modifiable copy of an application, platform or distribution. If the object is locked, it
// returns the copy together with Conflict. It can fail with a NotFound or Conflict error.
func editTemplated(tx *state.Tx, orgID, id string) (model.TemplatedRow, error) {
	k, err := lookup.TemplatedByID(tx, orgID, id)
	if err != nil {
		return nil, err
	}

	switch k.(type) {
	case *model.ApplicationRow:
		k, _ = state.Edit[model.ApplicationRow](tx, id)
	case *model.PlatformRow:
		k, _ = state.Edit[model.PlatformRow](tx, id)
	case *model.DistributionRow:
		k, _ = state.Edit[model.DistributionRow](tx, id)
	}

	return k, checkUnlocked(k)
}

// checkUnlocked returns Conflict for a locked object.
func checkUnlocked(k model.TemplatedRow) error {
	return k.State().Lock.CheckUnlocked(fmt.Sprintf("%s %q", k.Table(), k.Base().Name))
}

// putTemplated validates and stores an application, platform or distribution.
func putTemplated(tx *state.Tx, k model.TemplatedRow) error {
	if a, ok := k.(*model.ApplicationRow); ok {
		if err := CheckPartCount(&a.Document); err != nil {
			return err
		}

		if err := appformat.Translate(&a.Document); err != nil {
			return err
		}
	}

	if err := k.Check(); err != nil {
		return err
	}

	k.Base().Version++
	completeParts(k)
	if a, ok := k.(*model.ApplicationRow); ok {
		if err := plan.CheckApplication(tx, a); err != nil {
			return err
		}

		if err := storeInlineContents(tx, a); err != nil {
			return err
		}
	}

	return storeTemplated(tx, k)
}

func storeTemplated(tx *state.Tx, k model.TemplatedRow) error {
	switch row := k.(type) {
	case *model.ApplicationRow:
		return state.Put(tx, row)
	case *model.PlatformRow:
		return state.Put(tx, row)
	case *model.DistributionRow:
		return state.Put(tx, row)
	}

	return model.Errorf(model.Internal, "there is no table for %T", k)
}

// cloneOf returns a deep copy.
func cloneOf[T any](doc T) (T, error) { return model.Decode[T](model.ToJSON(doc)) }

// checkNew validates a new application, platform or distribution, and initializes the state of its files and
// parameters. It returns a NotFound error if the organization does not exist, and an Invalid error with one message per
// mistake.
func checkNew(tx *state.Tx, k model.TemplatedRow) error {
	if a, ok := k.(*model.ApplicationRow); ok {
		if err := CheckPartCount(&a.Document); err != nil {
			return err
		}
	}

	if _, err := lookup.OrganizationByID(tx, k.Base().OrgID); err != nil {
		return err
	}

	if err := k.Check(); err != nil {
		return err
	}

	if err := checkParameters(tx, k); err != nil {
		return err
	}

	for i := range *k.ParameterList() {
		param := &(*k.ParameterList())[i]
		param.Version = 1
		if sendsSecretDefault(param, nil) {
			stampTemplated(tx, k)
		}
	}

	completeParts(k)
	return nil
}

// updateTemplated runs merge, which changes the document of a platform or distribution and returns its name. It keeps
// files and parameters, and updates links if the name changes.
func updateTemplated(tx *state.Tx, k model.TemplatedRow, merge func() (name string, err error)) error {
	if err := checkUnlocked(k); err != nil {
		return err
	}

	files := *k.FileList()
	parameters := *k.ParameterList()
	name, err := merge()
	if err != nil {
		return err
	}

	*k.FileList() = files
	*k.ParameterList() = parameters
	if err := rename(tx, k, name); err != nil {
		return err
	}

	return putTemplated(tx, k)
}

// checkDetached returns an InUseError if hosts have the platform or distribution. C is the row that connects them.
func checkDetached[C any, P attachment[C]](tx *state.Tx, k model.TemplatedRow) error {
	var hosts []string
	for _, c := range state.List[C, P](tx, model.AttachmentsOf(k.Key())) {
		hosts = append(hosts, P(c).Base().HostID)
	}

	return errInUse(tx, hosts, "%s %q is used by %s: detach it there first",
		k.Table(), k.Base().Name, model.Quantity(len(hosts), "host"))
}

// completeParts brings the bookkeeping for the files and parameters of an application, platform or distribution in line
// with its document. New files get the next number, new parameters get an id, and the state of removed ones is dropped.
func completeParts(object model.TemplatedRow) {
	stored := object.State()
	files := make(map[string]model.FileState, len(stored.Files))
	for _, f := range *object.FileList() {
		part, ok := stored.Files[f.Name]
		if !ok {
			stored.LastFile++
			part = model.FileState{Number: stored.LastFile, Version: 1}
		}

		files[f.Name] = part
	}

	params := map[string]model.FileState{}
	for _, p := range *object.ParameterList() {
		part, ok := stored.Parameters[p.Name]
		if !ok {
			part = model.FileState{ID: model.NewID()}
		}

		part.Version = p.Version
		params[p.Name] = part
	}

	stored.Files = files
	stored.Parameters = params
}

// copyParts copies the file contents and the picture of an application, platform or distribution to its clone.
func copyParts(from, to *model.Templated) {
	for file, st := range to.Files {
		st.Content = from.Files[file].Content
		to.Files[file] = st
	}

	to.Thumb = from.Thumb
}

// lockTemplated locks an object with its files and parameters against changes, or unlocks it. It can fail with a
// NotFound error.
func lockTemplated(tx *state.Tx, orgID, id string, locked bool) error {
	k, err := editTemplated(tx, orgID, id)
	if k == nil { // ignore the error about a locked object, or it could never be unlocked
		return err
	}

	k.State().Lock = model.NewLock(locked, tx.Actor(), tx.Now())
	k.Base().Version++
	return storeTemplated(tx, k)
}

// Thumb returns the picture of an application or distribution. It can fail with a NotFound error.
func Thumb(r state.Reader, orgID, ofID string) ([]byte, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return nil, err
	}

	if thumb := k.State().Thumb; thumb != "" {
		if content, ok := state.Content(r, orgID, thumb); ok {
			return content, nil
		}
	}

	return nil, model.Errorf(model.NotFound, "%s %q has no picture", k.Table(), k.Base().Name)
}

// PutThumb replaces the picture of an application or distribution. It can fail with a NotFound or TooLarge error, or a
// Conflict error if the object is locked.
func PutThumb(tx *state.Tx, orgID, ofID string, content []byte) error {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return err
	}

	if k.State().Thumb, err = state.PutContent(tx, orgID, content); err != nil {
		return err
	}

	k.Base().Version++
	return storeTemplated(tx, k)
}
