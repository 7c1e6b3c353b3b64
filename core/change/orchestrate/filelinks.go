package orchestrate

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// FileLinkLife is how long a one-time URL of a rendered file is valid.
const FileLinkLife = time.Hour

// maxFileLinks is how many unused URLs a host may have. A new one replaces the oldest.
const maxFileLinks = 64

// CreateFileLink stores a one-time URL from which anyone can download a file rendered for a host, and returns when the
// URL expires. owner identifies the host's application, platform or distribution, whose settings render the file.
// digest is model.HashSecret of the token in the URL, and the token itself is not stored. It can fail with a NotFound
// error, or a Forbidden error if the file reads settings that the permission check see hides.
func CreateFileLink(
	tx *state.Tx, orgID, hostID string, owner model.Owner, file, digest string, see resolve.See,
) (time.Time, error) {
	templated := lookup.TemplatedOfOwner(tx, owner)
	if templated == nil || owner.OrgID != orgID {
		return time.Time{}, model.Errorf(model.NotFound, "context not found")
	}

	if _, err := lookup.FindFile(templated, file); err != nil {
		return time.Time{}, err
	}

	// Render only to learn which settings the file reads. A rendering error is reported when the URL is used.
	_, sources, _ := plan.RenderFor(tx, templated, owner, hostID, file, resolve.SeeAll, plan.Boot{})
	if !see.All(sources) {
		return time.Time{}, model.Errorf(model.Forbidden,
			"file %q contains settings that you may not see: ask a member of the organization's group users for the address",
			file)
	}

	// Make room, because a host may have only maxFileLinks unused URLs.
	trimFileLinks(tx, hostID)
	link := &model.FileLinkRow{
		Digest:  digest,
		OrgID:   orgID,
		HostID:  hostID,
		Owner:   owner,
		File:    file,
		Made:    tx.Now(),
		Expires: tx.Now().Add(FileLinkLife),
		Sources: sources,
	}

	return link.Expires, state.Put(tx, link)
}

// trimFileLinks deletes the expired URLs of a host, and the oldest if there is no space for another.
func trimFileLinks(tx *state.Tx, hostID string) {
	links := slices.Clone(state.List[model.FileLinkRow](tx, model.FileLinksOf(hostID)))
	slices.SortFunc(links, func(a, b *model.FileLinkRow) int {
		return cmp.Or(a.Made.Compare(b.Made), cmp.Compare(a.Digest, b.Digest))
	})
	for i, l := range links {
		if !l.Expires.After(tx.Now()) || i <= len(links)-maxFileLinks {
			state.Delete[model.FileLinkRow](tx, l.Digest)
		}
	}
}

// errNoFileLink does not reveal whether a URL existed.
func errNoFileLink() error {
	return model.Errorf(model.NotFound, "this address is invalid, expired or was used already: request another")
}

// GetFileLink returns a one-time URL that is still valid. It can fail with a NotFound error.
func GetFileLink(r state.Reader, digest string) (*model.FileLinkRow, error) {
	l, ok := state.Get[model.FileLinkRow](r, digest)
	if !ok || !l.Expires.After(r.Now()) {
		return nil, errNoFileLink()
	}

	return l, nil
}

// UseFileLink renders the file behind a one-time URL and deletes the URL, so only one of two concurrent requests
// succeeds. Commit the transaction even after an error, so that a URL causes at most one rendering. The URL is invalid
// if the file now reads settings that it did not read when the URL was created. It can fail with a NotFound error, or
// an Invalid error if the template failed.
func UseFileLink(tx *state.Tx, digest string, boot plan.Boot) ([]byte, error) {
	l, err := GetFileLink(tx, digest)
	if err != nil {
		return nil, err
	}

	state.Delete[model.FileLinkRow](tx, digest)
	k := lookup.TemplatedOfOwner(tx, l.Owner)
	if k == nil {
		return nil, errNoFileLink()
	}

	content, read, err := plan.RenderFor(tx, k, l.Owner, l.HostID, l.File, resolve.SeeAll, boot)
	if slices.ContainsFunc(read, func(s model.Source) bool { return !slices.Contains(l.Sources, s) }) {
		return nil, errNoFileLink()
	}

	return content, err
}
