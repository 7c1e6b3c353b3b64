package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/rules/access"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// Store is the state to which an organization is imported.
type Store interface {
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// Options are the options of Import.
type Options struct {
	Name    string // name of the new organization; "" for the archive's
	Key     string // passphrase or age identity for the secrets; "" leaves them out
	Actor   string // username of the importing user
	AdminID string // id of that user, who becomes administrator if no other user does
	Quotas  bool   // the importing user may set quotas; else the archive's quota is ignored
	// Check, if not nil, is called with each document, to apply the same checks as for a request body.
	Check func(doc []byte) error
	// Done runs in the last commit, which makes the organization visible; may be nil.
	Done func(tx *state.Tx, row *model.OrganizationRow) error
}

// maxLeftOut is how many omitted secrets a result lists.
const maxLeftOut = 1000

// Limits of a batch, which is one commit, and of the clean-up after an error.
const (
	batchBytes   = 48 << 10
	batchSteps   = 100
	cleanTimeout = 2 * time.Minute
)

// Import creates an organization from the archive in r. The import takes many commits, so the organization stays hidden
// until the last one. If the import fails, Import deletes what it has created.
//
// The error is Invalid for a bad archive (naming the file) or a wrong key, Conflict if the name is taken, TooLarge if a
// limit is exceeded, or an error from ctx.
func Import(ctx context.Context, store Store, r io.Reader, options Options) (spec.ImportResult, error) {
	in, err := archive.NewReader(r)
	if err != nil {
		return spec.ImportResult{}, err
	}

	defer in.Close()

	if options.Name == "" {
		options.Name = in.Manifest.Organization
	}

	if options.Key != "" && !in.Manifest.Sealed {
		return spec.ImportResult{}, model.Errorf(model.Invalid, "the archive has no secrets: leave out the passphrase or key")
	}

	i := &importer{
		store:      store,
		in:         in,
		o:          options,
		layout:     archive.NewLayout(),
		operations: operationsByType(model.JobActor{UserID: options.AdminID, Name: options.Actor}),
		res:        spec.ImportResult{Imported: map[string]int{}},
	}

	i.uploads = map[*objectDir][]upload{}
	i.objects = map[string]*objectDir{}

	// run opens i.secrets if the archive has secrets and the caller has a key.
	err = i.run(ctx)
	if i.secrets != nil {
		i.secrets.Close()
	}

	if err == nil {
		return i.res, nil
	}

	if i.orgID != "" {
		// ctx may have ended because the client disconnected.
		clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanTimeout)
		defer cancel()
		if cleanErr := i.drop(clean); cleanErr != nil {
			err = errors.Join(err, fmt.Errorf("delete what was imported; the leader will do it within minutes: %w", cleanErr))
		}
	}

	return spec.ImportResult{}, err
}

// importer reads an archive file by file. Each file adds steps to a batch, which is committed when it is full.
type importer struct {
	store      Store
	in         *archive.Reader
	o          Options
	layout     archive.Layout
	operations map[string]operations
	res        spec.ImportResult

	orgID      string
	secrets    *archive.Reader // the documents with secrets; nil to leave them out
	nextSecret *archive.File   // the next file in secrets; nil after the last
	open       []*objectDir    // the directories of the current file, outermost first
	batch      []step
	uploads    map[*objectDir][]upload // of the batch
	bytes      int
	at         string // the file to name in an error, if any

	objects map[string]*objectDir // of the main track, by directory
	track   *importedTrack        // nil until the objects of the main track have been read
	shares  sharesFile            // stored last, because it refers to all kinds of objects
}

// objectDir is an imported object whose directory is still being read.
type objectDir struct {
	t      model.Type
	home   string
	id     string // set when its step has run
	locked bool   // lock the object after its files were imported
}

// step imports a file in a transaction, which may run many times.
type step struct {
	file string
	do   func(tx *state.Tx) error
}

// run imports every file in the archive, checks that nothing is missing, and makes the organization visible in a final
// commit.
func (i *importer) run(ctx context.Context) error {
	for {
		f, err := i.in.Next()
		if errors.Is(err, io.EOF) {
			break
		}

		if err != nil {
			return err
		}

		i.at = f.Name
		if err := i.file(ctx, f); err != nil {
			return i.withFile(err)
		}
	}

	// Secrets are consumed in the order of their documents, so one that remains belongs to no document.
	if i.nextSecret != nil {
		return model.Errorf(model.Invalid, "%s has secrets of %s, which is missing", archive.SecretsFile, i.nextSecret.Name)
	}

	if len(i.open) == 0 {
		return model.Errorf(model.Invalid, "the archive has no organization: %s is missing", archive.Definition)
	}

	// No directory contains the empty name, so this finishes all remaining objects.
	if err := i.closeDirs(ctx, ""); err != nil {
		return i.withFile(err)
	}

	if err := i.flush(ctx); err != nil {
		return i.withFile(err)
	}

	if err := i.storeShares(ctx); err != nil {
		return i.withFile(err)
	}

	return i.update(ctx, func(tx *state.Tx) error {
		row, err := orchestrate.FinishImport(tx, i.orgID, i.o.AdminID)
		if err != nil {
			return err
		}

		if _, err := access.IsolateEnvironments(tx); err != nil {
			return err
		}

		i.res.Organization = row.Name
		i.res.UUID = row.ID
		if i.o.Done == nil {
			return nil
		}

		return i.o.Done(tx, row)
	})
}

func (i *importer) update(ctx context.Context, fn func(tx *state.Tx) error) error {
	return i.store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(i.o.Actor)
		return fn(tx)
	})
}

// drop deletes the partially imported organization, in as many commits as it takes.
func (i *importer) drop(ctx context.Context) error {
	for more := true; more; {
		err := i.update(ctx, func(tx *state.Tx) error {
			var err error
			more, err = orchestrate.DeleteImport(tx, i.orgID)
			return err
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// file imports one file of the archive, usually by adding a step to the batch. Owners come before their contents in an
// archive, so the file's path is interpreted relative to the innermost open directory that contains it.
func (i *importer) file(ctx context.Context, f *archive.File) (err error) {
	if f.Name == archive.SecretsFile {
		// Without a key, the documents are imported without their secrets.
		if i.o.Key == "" {
			return nil
		}

		if i.secrets, err = openSecrets(f.Content, i.o.Key); err != nil {
			return err
		}

		return i.nextSecrets()
	}

	if len(i.open) == 0 {
		if f.Name != archive.Definition {
			return model.Errorf(model.Invalid, "%s of the organization must come before it", archive.Definition)
		}

		return i.document(ctx, i.layout.Organization(), nil, f)
	}

	if err := i.closeDirs(ctx, f.Name); err != nil {
		return err
	}

	track, inTrack := archive.SplitTrack(f.Name)
	switch {
	case track != "" && inTrack == archive.TrackFile:
		return i.beginTrack(ctx, f)
	case i.track != nil && track != i.track.home:
		return model.Errorf(model.Invalid, "unexpected file after the directory %s", i.track.home)
	case i.track != nil && inTrack == archive.Definition:
		return i.document(ctx, i.layout.Organization(), i.open[0], f)
	}

	return i.objectFile(ctx, f)
}

// objectFile imports a file that belongs to the innermost open directory.
func (i *importer) objectFile(ctx context.Context, f *archive.File) error {
	dir := i.open[len(i.open)-1]
	relative := strings.TrimPrefix(strings.TrimPrefix(f.Name, dir.home), "/")
	tree, isTree := strings.CutPrefix(relative, archive.TreesDir+"/")
	content, isContent := strings.CutPrefix(relative, archive.FilesDir+"/")
	switch {
	case isContent && dir.t.Files:
		return i.fileContent(ctx, dir, content, f)
	case isTree && dir.t.Name == "application":
		return i.tree(ctx, dir, tree, f)
	case relative == archive.PictureFile && dir.t.Picture:
		i.count("content", 1)
		return i.add(ctx, f.Name, len(f.Content), func(tx *state.Tx) error {
			return orchestrate.PutThumb(tx, i.orgID, dir.id, f.Content)
		})
	case relative == archive.GroupsFile && archive.HasGroups(dir.t):
		return i.groups(ctx, dir, f)
	case f.Name == archive.QuotaFile:
		return i.quota(ctx, f)
	case f.Name == archive.SharesFile:
		return i.readShares(f)
	}

	// Anything else must be the document of a child object.
	t, ok := i.layout.Find(dir.t, relative)
	if !ok {
		return model.Errorf(model.Invalid,
			"unexpected file: its owner must come before it, or the archive is from a newer version of Muster")
	}

	return i.document(ctx, t, dir, f)
}

// nextSecrets reads the next document with secrets.
func (i *importer) nextSecrets() (err error) {
	if i.nextSecret, err = i.secrets.Next(); errors.Is(err, io.EOF) {
		return nil
	}

	return err
}

// closeDirs pops the open directories that do not contain file, except for the organization's. Pass "" at the end of
// the archive. An object that was exported as locked is only locked now, because the lock would have blocked the import
// of its files.
func (i *importer) closeDirs(ctx context.Context, file string) error {
	for len(i.open) > 1 {
		last := i.open[len(i.open)-1]
		if strings.HasPrefix(file, last.home+"/") {
			break
		}

		i.open = i.open[:len(i.open)-1]
		if !last.locked {
			continue
		}

		lock := orchestrate.LockApplication
		if last.t.Name == "distribution" {
			lock = orchestrate.LockDistribution
		}

		if err := i.add(ctx, last.home, 0, func(tx *state.Tx) error { return lock(tx, i.orgID, last.id, true) }); err != nil {
			return err
		}
	}

	return nil
}

// document adds the steps that create the object described by the file f, and opens the object's directory. owner is
// nil for the organization, which is created immediately. Each setting gets its own step, because all of them together
// may not fit in one commit.
func (i *importer) document(ctx context.Context, t model.Type, owner *objectDir, f *archive.File) error {
	doc, err := i.decode(t, f)
	if err != nil {
		return err
	}

	dir := &objectDir{t: t, home: homeOf(f.Name), locked: doc.Get("locked") == true}
	var settings []any
	if t.Settings {
		// If "settings" is not a list, it stays in the document, and creating the object reports the error.
		if list, ok := doc.Get("settings").([]any); ok {
			settings = list
			doc.RemoveValueForKey("settings")
		}
	}

	for _, field := range t.Computed {
		// Keep byRole, or an application that a role installed would count as installed by hand. Keep observed, or the
		// host's machine would be changed when it enrolls again.
		if field != t.NameField && field != "byRole" && field != "observed" {
			doc.RemoveValueForKey(field)
		}
	}

	text, err := json.Marshal(doc)
	if err != nil {
		return err
	}

	if err := i.create(ctx, dir, owner, f.Name, text); err != nil {
		return err
	}

	i.count(t.Name, 1)
	if !archive.IsFlat(t) {
		i.open = append(i.open, dir)
	}

	for _, item := range settings {
		if err := i.setting(ctx, dir, f.Name, item); err != nil {
			return err
		}
	}

	return nil
}

// create adds the step that creates the object of dir from its document, unless a track keeps that object.
func (i *importer) create(ctx context.Context, dir, owner *objectDir, file string, text []byte) error {
	if kept := i.keptObject(dir.home); kept != nil {
		return i.keep(ctx, dir, kept, file, text)
	}

	if i.track == nil {
		i.objects[dir.home] = dir
	}

	if owner == nil {
		return i.begin(ctx, dir, text)
	}

	return i.add(ctx, file, len(text), func(tx *state.Tx) (err error) {
		dir.id, err = i.operations[dir.t.Name].create(tx, i.orgID, owner.id, text)
		return err
	})
}

// count adds imported objects of a kind to the result. A track's versions of objects don't count.
func (i *importer) count(kind string, n int) {
	if i.track == nil {
		i.res.Imported[kind] += n
	}
}

// homeOf returns the directory of the object that a file describes, "" for the organization.
func homeOf(file string) string {
	if file == archive.Definition {
		return ""
	}

	return strings.TrimSuffix(strings.TrimSuffix(file, "/"+archive.Definition), ".json")
}

// decode parses the document in f and prepares it for import. It uses the unmasked version from the archive of secrets
// if there is one, and removes and reports any secrets that are still masked. If the organization gets a new name,
// decode also updates references to it and pauses its jobs, webhooks and notification channels.
func (i *importer) decode(t model.Type, f *archive.File) (*ordered.Object, error) {
	// Both archives have their files in the same order, so only the next secret document can match.
	if i.nextSecret != nil && i.nextSecret.Name == f.Name {
		f = i.nextSecret
		if err := i.nextSecrets(); err != nil {
			return nil, err
		}
	}

	if i.o.Check != nil {
		if err := i.o.Check(f.Content); err != nil {
			return nil, err
		}
	}

	doc, err := ordered.DecodeObject(f.Content)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%s", err)
	}

	for _, name := range archive.MaskedFields("", doc) {
		i.leaveOut(homeOf(f.Name) + " " + name)
	}

	archive.RenameOrganization(t, doc, i.in.Manifest.Organization, i.o.Name)
	if i.o.Name != i.in.Manifest.Organization && archive.Pause(t, doc) {
		i.res.Paused = append(i.res.Paused, homeOf(f.Name))
	}

	return archive.WithoutMasks(doc).(*ordered.Object), nil
}

// begin creates the organization, which is invisible until the import is complete.
func (i *importer) begin(ctx context.Context, this *objectDir, text []byte) error {
	doc, err := model.Decode[model.Organization](text)
	if err != nil {
		return err
	}

	doc.Name = i.o.Name
	return i.update(ctx, func(tx *state.Tx) error {
		row, err := orchestrate.BeginImport(tx, doc, i.o.Actor)
		if err != nil {
			i.at = "" // the error concerns the name, which may not be the archive's
			return err
		}

		i.orgID = row.ID
		this.id = row.ID
		return nil
	})
}

func (i *importer) setting(ctx context.Context, of *objectDir, file string, item any) error {
	text, err := json.Marshal(item)
	if err != nil {
		return err
	}

	doc, err := model.Decode[model.Setting](text)
	if err != nil {
		return err
	}

	i.count("setting", 1)
	return i.add(ctx, file, len(text), func(tx *state.Tx) error {
		_, err := orchestrate.CreateSetting(tx, ownerOf(of.t, i.orgID, of.id), doc, orchestrate.Trigger{})
		return err
	})
}

// groups adds a step that sets the members of an object's user groups from the file f.
func (i *importer) groups(ctx context.Context, owner *objectDir, f *archive.File) error {
	members, err := model.Decode[map[string][]string](f.Content)
	if err != nil {
		return err
	}

	i.count("group", len(members))
	return i.add(ctx, f.Name, len(f.Content), func(tx *state.Tx) error {
		for group, usernames := range members {
			if err := i.setGroupMembers(tx, owner, group, usernames); err != nil {
				return err
			}
		}

		return nil
	})
}

// setGroupMembers sets the members of one group. If none of the organization's administrators exists in this cluster,
// it adds the importing user, so that someone can manage the organization.
func (i *importer) setGroupMembers(tx *state.Tx, owner *objectDir, group string, usernames []string) error {
	users := []model.User{}
	anyExists := false
	for _, name := range usernames {
		users = append(users, model.User{Username: name})
		if _, err := account.UserByName(tx, name); err == nil {
			anyExists = true
		}
	}

	// Only the organization has the empty directory name.
	if owner.home == "" && group == model.GroupAdmin && !anyExists {
		admin, err := account.UserByID(tx, i.o.AdminID)
		if err != nil {
			return err
		}

		users = append(users, model.User{Username: admin.Username})
	}

	patch, err := json.Marshal(map[string]any{"users": users})
	if err != nil {
		return err
	}

	// The argument true adds existing users directly, even though they are not in the organization yet. Unknown names
	// become invitations.
	_, err = account.UpdateGroup(tx, ownerOf(owner.t, i.orgID, owner.id), group, patch, true)
	return err
}

func (i *importer) quota(ctx context.Context, f *archive.File) error {
	if _, err := model.Decode[model.Quota](f.Content); err != nil {
		return err
	}

	if !i.o.Quotas {
		i.leaveOut("the quota of the organization: a cluster administrator sets it")
		return nil
	}

	i.count("quota", 1)
	return i.add(ctx, f.Name, len(f.Content), func(tx *state.Tx) error {
		return orchestrate.SetQuota(tx, i.orgID, f.Content)
	})
}

// leaveOut records a secret or quota that was not imported, so that the user knows to set it again.
func (i *importer) leaveOut(what string) {
	i.res.LeftOutCount++
	if len(i.res.LeftOut) < maxLeftOut {
		i.res.LeftOut = append(i.res.LeftOut, strings.TrimSpace(what))
	}
}

// add adds a step to the batch.
func (i *importer) add(ctx context.Context, file string, size int, do func(tx *state.Tx) error) error {
	i.batch = append(i.batch, step{file, do})
	return i.grow(ctx, size)
}

// grow adds size, plus an allowance for overhead, to the batch's byte count, and commits the batch if it is full. A
// track is always one batch.
func (i *importer) grow(ctx context.Context, size int) error {
	i.bytes += size + 512
	if i.track != nil || (i.bytes < batchBytes && len(i.batch) < batchSteps) {
		return nil
	}

	return i.flush(ctx)
}

// flush commits the batch.
func (i *importer) flush(ctx context.Context) error {
	defer clear(i.uploads)

	batch := i.batch
	i.batch = nil
	i.bytes = 0
	return i.commit(ctx, batch)
}

// commit runs a batch of steps in one transaction. If the commit is too large, it splits the batch in half and commits
// each half in turn. After an error, i.at names the file that caused it, if that is known.
func (i *importer) commit(ctx context.Context, batch []step) error {
	if len(batch) == 0 {
		return nil
	}

	err := i.update(ctx, func(tx *state.Tx) error {
		i.at = ""
		if err := orchestrate.ContinueImport(tx, i.orgID); err != nil {
			return err
		}

		if i.track == nil {
			return i.runSteps(tx, batch)
		}

		return orchestrate.ImportTrack(tx, i.orgID, i.track.envID, func() error { return i.runSteps(tx, batch) })
	})

	// If i.at is set, one step failed, and splitting the batch would not help.
	if model.CodeOf(err) != model.TooLarge || i.at != "" {
		return err
	}

	if len(batch) == 1 || i.track != nil {
		i.at = batch[0].file
		return err
	}

	half := len(batch) / 2
	if err := i.commit(ctx, batch[:half]); err != nil {
		return err
	}

	return i.commit(ctx, batch[half:])
}

func (i *importer) runSteps(tx *state.Tx, batch []step) error {
	for _, s := range batch {
		i.at = s.file
		if err := s.do(tx); err != nil {
			return err
		}
	}

	i.at = ""
	return nil
}

// withFile prefixes err with the name of the file that is being imported. It changes the codes Conflict and NotFound to
// Invalid, because in a new organization they mean that the archive is inconsistent.
func (i *importer) withFile(err error) error {
	var e *model.Error
	switch {
	case i.at == "":
		return err
	case !errors.As(err, &e):
		return fmt.Errorf("%s: %w", i.at, err)
	}

	code := e.Code
	if code == model.Conflict || code == model.NotFound {
		code = model.Invalid
	}

	return &model.Error{Code: code, Messages: []string{i.at + ": " + strings.Join(e.Messages, ", ")}, Err: e.Err}
}
