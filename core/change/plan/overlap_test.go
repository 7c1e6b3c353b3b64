package plan_test

import (
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestEntriesThatWouldUndoEachOtherAreRefused(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	const shop = `"path": "/opt/shop-1", "source": "/shop.zip"`
	key := func(path string) string { return entry("ini", "k", `"key": "k", "value": "1", "path": "`+path+`"`) }
	archive := entry("archives", "a", shop)
	checkout := entry("git", "g", `"path": "/srv", "url": "/origin"`)
	host := func(name, aliases string) string {
		return entry("hosts", name, `"name": "`+name+`", "addresses": ["::2"], "aliases": [`+aliases+`]`)
	}
	for want, entries := range map[string][]string{
		`add "conf/a.ini" to its exclude`: {archive, key("/opt/shop-1/conf/a.ini")},
		`add "b.ini" to its exclude`: {
			archive,
			entry("links", "l", `"path": "/opt/shop", "target": "shop-1"`),
			key("/opt/shop/b.ini"),
		},
		`add "log" to its exclude`:    {archive, entry("links", "l", `"path": "/opt/shop-1/log", "target": "/var/log"`)},
		`add "a" to its exclude`:      {entry("archives", "a", `"path": "/etc", "source": "/etc/b"`)},
		`change it in the repository`: {checkout, key("/srv/a.ini")},
		`both describe the name web`:  {host("a", `"Web"`), host("web", "")},
	} {
		w.Refused(model.Invalid, want, withEntries(w, entries...))
	}

	w.Do(withEntries(w, entry("archives", "a", shop+`, "exclude": ["conf"]`),
		key("/opt/shop-1/conf/a.ini"), host("a", `"a"`),
		checkout, entry("lines", "l", `"path": "/srv/.env", "line": "A=1", "create": true`)))
}

func TestOtherGroupsOrOverlapOfTwoApplicationsShowInTheHostsStatus(t *testing.T) {
	t.Parallel()
	for second, want := range map[string]string{
		`"users": [{"name": "u", "groups": ["b", "a"]}]`:                              "",
		`"users": [{"name": "u", "groups": ["a", "c"]}]`:                              "describe user u differently",
		`"resources": [` + entry("lines", "l", `"path": "/opt/a", "line": "x"`) + `]`: "may be a member of",
	} {
		s := coretest.NewSite(t, 1)
		h := s.IDs["h00"]
		s.App(`{"name": "first", "users": [{"name": "u", "groups": ["a", "b"]}], "resources": [` +
			entry("archives", "a", `"path": "/opt", "source": "/a"`) + `]}`)
		s.App(`{"name": "second", ` + second + `}`)
		for _, name := range []string{"first", "second"} {
			s.Do(s.Install(h, name))
			s.Settle()
		}

		if want == "" {
			s.ExpectSync("h00", model.InSync)
			continue
		}

		s.ExpectSync("h00", model.SyncNotApplied)
		s.ExpectJSON(s.HostDoc(h), want)
	}
}
