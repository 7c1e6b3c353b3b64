package revisions

import (
	"encoding/base64"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// imported exports the organization with its secrets, and returns a new cluster that has imported it. A new machine
// has enrolled there for each of the shop's machines, in the same order.
func (s *shop) imported() *shop {
	s.t.Helper()
	const passphrase = "correct horse battery"
	export := s.send("POST", org+"/_export", object{"passphrase": passphrase})
	if !export.isSuccess() {
		s.t.Fatalf("export: %d %s", export.status, export.body)
	}

	other := &shop{cluster: newServer(s.t).newCluster(s.t)}
	other.write("PUT", org, object{"name": "unused"})
	key := base64.StdEncoding.EncodeToString([]byte(passphrase))
	if got := other.send("POST", "/organizations/_import", []byte(export.body), spec.HeaderUnseal, key); !got.isSuccess() {
		s.t.Fatalf("import: %d %s", got.status, got.body)
	}

	other.settle()
	for _, m := range s.machines {
		other.enroll(m.env, m.name, nil)
	}

	other.settle()
	return other
}

// expectSameFiles checks that the machines of two shops have the same files.
func (s *shop) expectSameFiles(original *shop) {
	s.t.Helper()
	for i, m := range original.machines {
		if got := s.machines[i].files; !maps.Equal(got, m.files) {
			s.t.Fatalf("%s has the files %v, want %v", m.name, got, m.files)
		}
	}
}

// Trap 8.
func TestExportKeepsTheReleasedStateOfEachTrack(t *testing.T) {
	for name, requests := range map[string]func(s *shop) []request{
		"nothing": func(*shop) []request { return nil },
		"template and settings": func(s *shop) []request {
			return []request{site(setTemplate("web", "T2 ${v} ${w} ${x}"), set(org, "v", "v2"), unset(org, "w"),
				set(prod, "x", "x2"), set(s.p2.path(), "v", "own"))}
		},
		"secret": func(*shop) []request {
			return []request{setSecret(org, "w", "old"), promote(prod), setSecret(org, "w", "new")}
		},
		"hotfix": func(*shop) []request {
			return []request{hotfix("Prod", setTemplate("motd", "fixed"), set(rolePath("web"), "v", "fixed"))}
		},
		"new application and role": func(*shop) []request {
			return []request{site(createApplication(application("db")), setTemplate("db", "D1"), createRole("db", "*", "db"))}
		},
		"deleted application and role": func(s *shop) []request {
			return []request{set(rolePath("web"), "v", "role"), promote(prod), set(installation(s.p1, "web"), "w", "own"),
				site(request{"DELETE", rolePath("web"), nil}, deleteApplication("web"))}
		},
		"selector, label and installation": func(s *shop) []request {
			return []request{site(updateRole("web", "label.tier:new", "web"), setTier(s.p1, "new"), install(s.p2, "web"))}
		},
		"host list": func(s *shop) []request {
			s.addBalancer("role:web env:Prod")
			return []request{promote(prod), listHosts("role:web env:Staging")}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStagedShop(t)
			s.do(setTemplate("motd", "M2"))
			for _, r := range requests(s) {
				s.do(r)
			}

			other := s.imported()
			other.expectSameFiles(s)

			// The copy has no history, so it has no hotfix to protect.
			everything := promote(prod)
			for _, fix := range s.track("Prod").Hotfixes {
				everything = everything.with(override(fix.Number))
			}

			s.do(setTemplate("motd", "M3"))
			s.do(everything)
			other.forget()
			other.do(setTemplate("motd", "M3"))
			other.do(promote(prod))
			other.expectSameFiles(s)
			other.expectNever("install-motd", other.machines...)
		})
	}
}

func TestExportOmitsAnOpenPromotion(t *testing.T) {
	s := newStagedShop(t)
	s.do(set(org, "v", "v2"))
	s.pauseAfter(s.p1, promote(prod))

	other := s.imported()
	other.expectFile("web", "T1 v1 w1", other.machines[:3]...)
	other.expectFile("web", "T1 v2 w1", other.machines[3])
}

func TestExportIsRefusedWhileARenameIsWaiting(t *testing.T) {
	s := newStagedShop(t)
	s.do(request{"PUT", rolePath("web"), object{"name": "www"}})
	export := request{"POST", org + "/_export", object{}}
	s.expectConflict(export, `role "www" is still named "web" in Prod`)

	s.do(promote(prod))
	s.do(export)
}

func TestExportKeepsTheOrderOfRoles(t *testing.T) {
	s := newStagedShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1"), createRole("zdb", "label.tier:db", "db")))
	s.do(setAfter("web", "zdb"))
	s.do(promote(prod))
	s.do(setAfter("web", "base"))

	// No host has the role zdb, which only Prod's web hosts wait for.
	other := s.imported()
	other.expectFile("web", "", other.machines[:3]...)
	other.expectFile("web", "T1 v1 w1", other.machines[3])
	if after := get[model.Role](other.cluster, rolePath("web")).After; !slices.Equal(after, []string{"base"}) {
		t.Errorf("web comes after %s, want base", strings.Join(after, ", "))
	}

	other.addHost("Prod", "db1", "db")
	other.expectFile("web", "T1 v1 w1", other.machines[:3]...)
}
