package site

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	// noVersion is the version of a top-level key that declares nothing.
	noVersion = ""
	// maxVersions limits how many reverts in a row Muster recognizes.
	maxVersions = 8

	// keyWholeSite is the key in model.SiteRow.Versions for the versions of the whole site.
	keyWholeSite = "site"
	// adoptedPrefix and an ID are the key for the version that the whole site had before it adopted that ID.
	adoptedPrefix = "adopted/"
)

// isRecent reports whether a version is the latest in a list of model.SiteRow.Versions, or the one before it.
func isRecent(versions []string, version string) bool {
	return slices.Contains(versions[max(0, len(versions)-2):], version)
}

// withVersion returns a list of model.SiteRow.Versions after an apply. A revert takes the reverted version off the
// list, so that the same mistake is refused again, and an older commit can be reverted next.
func withVersion(versions []string, version string) []string {
	switch {
	case !isRecent(versions, version):
		return slices.Concat(versions[max(0, len(versions)+1-maxVersions):], []string{version})
	case versions[len(versions)-1] == version:
		return versions
	default:
		return versions[:len(versions)-1]
	}
}

func versionOf(v any) string { return state.Digest(model.ToJSON(v))[:12] }

func selectorVersion(role *Object) string { return versionOf(role.Doc.Get("q")) }

// versionOfAll returns the version of all objects of some types in a site. It doesn't depend on secrets.
func (t *Tree) versionOfAll(types ...string) string {
	versions := map[string]string{}
	for _, o := range t.Objects {
		if slices.Contains(types, o.Type.Name) {
			versions[o.home] = versionOf(withoutSecrets(o.Doc))
		}
	}

	if len(versions) == 0 {
		return noVersion
	}

	return versionOf(versions)
}

// version returns the version of a whole site. It doesn't depend on secrets.
func (t *Tree) version() string {
	versions := map[string]string{}
	for _, o := range t.Objects {
		contents := slices.Sorted(slices.Values(o.contentDigests()))
		versions[o.home] = versionOf([]any{withoutSecrets(o.Doc), ItemNames(o.Doc, "settings"), o.WantsMachine, contents})
	}

	return versionOf(versions)
}

// nextVersions returns model.SiteRow.Versions after the apply.
func (c *Comparison) nextVersions(local, server *Tree) map[string][]string {
	next := map[string][]string{}
	maps.Copy(next, c.record.Versions)
	maps.DeleteFunc(next, func(key string, _ []string) bool {
		if id, isAdopted := strings.CutPrefix(key, adoptedPrefix); isAdopted {
			return !c.owned[id]
		}

		_, isRole := state.Get[model.RoleRow](c.org.State, key)
		return !isRole
	})

	next[keyWholeSite] = withVersion(c.record.Versions[keyWholeSite], c.adoption.version)
	for key, types := range map[string][]string{KeyRoles: {"role"}, KeyHosts: {"host", "context"}} {
		next[key] = c.record.Versions[key]

		// An apply of other parts doesn't confirm the loss of a key.
		if version := local.all().versionOfAll(types...); version != noVersion || len(c.request.Only) == 0 {
			next[key] = withVersion(next[key], version)
		}
	}

	onServer := server.byPath()
	for _, o := range local.Objects {
		if o.Type.Name != "role" || onServer[o.home] == nil {
			continue
		}

		id := idIn(onServer[o.home].Doc)
		if len(next[id]) == 0 {
			next[id] = []string{selectorVersion(onServer[o.home])}
		}

		next[id] = withVersion(next[id], selectorVersion(o))
	}

	return next
}
