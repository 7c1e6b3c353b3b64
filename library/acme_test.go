package library_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// serversWithCertificates has, for each server, a setting that requests a certificate.
func serversWithCertificates() map[string]model.Setting {
	return map[string]model.Setting{
		"nginx":   coretest.PlainSetting("nginx_sites", `[{"name": "shop.example.org", "acme": true}]`),
		"haproxy": coretest.PlainSetting("haproxy_acme_domains", `["shop.example.org"]`),
	}
}

// certificateHost returns a host with the settings, in an organization that has the server and acme.
func certificateHost(t *testing.T, server string, settings ...model.Setting) (*coretest.World, string) {
	t.Helper()
	w, host := debianHost(t)
	for _, setting := range settings {
		w.Set(w.Owner(model.LevelHost, host), setting)
	}

	for _, name := range []string{server, "acme"} {
		_, doc := get(t, name)
		w.App(string(model.ToJSON(doc)))
	}

	return w, host
}

// planned returns the applications of a host's open tasks in order, and all failures and warnings.
func planned(w *coretest.World, host string) (applications []string, problems string) {
	for _, change := range w.Open(host) {
		problems += strings.Join(change.Warnings, "")
		for _, task := range change.Tasks {
			problems += task.Fail
			if !task.Guard { // the guards of all applications come first
				applications = append(applications, task.Origin.Application)
			}
		}
	}

	return slices.Compact(applications), problems
}

func TestServerWithCertificatesNeedsACMEAndGoesFirst(t *testing.T) {
	for server, setting := range serversWithCertificates() {
		for _, order := range [][]string{{server, "acme"}, {"acme", server}} {
			w, host := certificateHost(t, server, setting)
			w.Do(w.Install(host, order[0]))
			_, problems := planned(w, host)
			if isRefused := strings.Contains(problems, "requires the application acme"); isRefused != (order[0] == server) {
				t.Errorf("%s alone has the problems %q", order[0], problems)
			}

			w.Do(w.Install(host, order[1]))
			if got, problems := planned(w, host); !slices.Equal(got, []string{server, "acme"}) || problems != "" {
				t.Errorf("%v is applied as %v, with the problems %q", order, got, problems)
			}

			w.Finish(host)
			w.Do(func(tx *state.Tx) error {
				return orchestrate.UninstallApplication(tx, w.Org, host, "acme", delivery.Trigger{})
			})

			if _, problems := planned(w, host); !strings.Contains(problems, "requires the application acme") {
				t.Errorf("%s is left without acme, with the problems %q", server, problems)
			}
		}
	}
}

func TestServerThatArrivesLaterReappliesACME(t *testing.T) {
	for server, setting := range serversWithCertificates() {
		w, host := certificateHost(t, server, setting)
		w.Do(w.Install(host, "acme"))
		w.Finish(host)

		w.Do(w.Install(host, server))
		if got, _ := planned(w, host); !slices.Equal(got, []string{server, "acme"}) {
			t.Errorf("installing %s applies %v", server, got)
		}
	}
}

func TestPeersAreCheckedAndCounted(t *testing.T) {
	for server, setting := range serversWithCertificates() {
		for peers, want := range map[string]string{
			`["::1", "192.0.2.2", "192.0.2.3", {"address": "192.0.2.4"}]`:       "",
			`["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4", "192.0.2.5"]`: "only five a week",
			`[{"address": "192.0.2.1; include /etc/shadow"}]`:                   "each peer must be an IP address",
		} {
			w, host := certificateHost(t, server, setting, coretest.PlainSetting("acme_peers", peers))
			w.Do(w.Install(host, "acme"))
			w.Do(w.Install(host, server))
			if _, problems := planned(w, host); (problems == "") != (want == "") || !strings.Contains(problems, want) {
				t.Errorf("%s with the peers %s has the problems %q, want %q", server, peers, problems, want)
			}
		}
	}
}
