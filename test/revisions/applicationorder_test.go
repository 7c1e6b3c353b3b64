package revisions

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The tests in this file check that the order of a host's applications doesn't depend on its history.

// expectWrites checks the order in which a machine has written the files of applications since the last call of forget.
func (s *shop) expectWrites(m *machine, want ...string) {
	s.t.Helper()
	var got []string
	for _, event := range m.events {
		if rest, ok := strings.CutPrefix(event, "write "+fileOf("")); ok {
			got = append(got, strings.Fields(rest)[0])
		}
	}

	if !slices.Equal(got, want) {
		s.t.Fatalf("%s wrote the files of %q, want %q", m.name, got, want)
	}
}

func TestOldAndNewHostsRunTheirApplicationsInTheSameOrder(t *testing.T) {
	for name, test := range map[string]struct {
		history []request
		want    []string
	}{
		"added in front": {
			history: []request{updateRole("web", webSelector, "db", "web")},
			want:    []string{"motd", "db", "web"},
		},
		"reordered": {
			history: []request{updateRole("web", webSelector, "web", "db"), updateRole("web", webSelector, "db", "web")},
			want:    []string{"motd", "db", "web"},
		},
		"new role": {
			history: []request{createRole("a", webSelector, "db")},
			want:    []string{"db", "motd", "web"},
		},
		"renamed role": {
			history: []request{createRole("z", webSelector, "db"), {"PUT", rolePath("z"), object{"name": "a"}}},
			want:    []string{"db", "motd", "web"},
		},
		"after": {
			history: []request{createRole("z", webSelector, "db"), setAfter("web", "z")},
			want:    []string{"motd", "db", "web"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(site(createApplication(application("db")), setTemplate("db", "D1")))
			for _, edit := range test.history {
				s.do(edit)
			}

			twin := s.addHost("Prod", "p4", "web")
			s.expectWrites(twin, test.want...)
			s.forget()

			s.do(site(setTemplate("web", "T2"), setTemplate("db", "D2"), setTemplate("motd", "M2")))
			s.expectWrites(twin, test.want...)
			s.expectWrites(s.p1, test.want...)
		})
	}
}

func TestDirectInstallationFollowsARoleThatWasAddedLater(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1")))
	p4 := s.addHost("Prod", "p4", "spare")
	s.do(install(p4, "db"))
	s.do(setTier(p4, "web"))
	s.forget()

	s.do(site(setTemplate("db", "D2"), setTemplate("web", "T2")))
	s.expectWrites(p4, "web", "db")
}

func TestNewDatabaseIsInstalledBeforeTheMigrationOnTheSameHost(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("app")), setTemplate("app", "A1"), createRole("app", "name:p1", "app")))
	s.forget()

	id := s.do(site(
		createApplication(application("db")), setTemplate("db", "D1"), createRole("db", "name:p1", "db"),
		setAfter("app", "db"), request{"PUT", org + "/applications/app", withMigration(application("app"), "x")},
	))
	s.expectState(id, model.RolloutSucceeded)
	s.expectOrder("p1: run install-db", "p1: migrate x0")
}

func TestRebuiltHostInstallsItsApplicationsLikeANewOne(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("db")), setTemplate("db", "D1"), updateRole("web", webSelector, "db", "web")))
	s.forget()

	clear(s.p1.files)
	s.update(func(tx *state.Tx) error { return delivery.InstallAll(tx, s.p1.hostID) })
	s.settle()
	s.expectWrites(s.p1, "motd", "db", "web")
}
