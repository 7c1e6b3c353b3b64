//go:build lab

package web

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/test/fleetseed"
	"github.com/muster-hq/muster/test/site"
)

const (
	largeFleet = 10_000
	shownNames = `[...document.querySelectorAll("td.host-name")].map((cell) => cell.innerText).join("|")`
)

// startLargeFleet starts a node with 10,000 hosts, of which the first have machines. Their agents do not run.
func startLargeFleet(t testing.TB, machines int) *Server {
	s, nodes := lab.Site(t, site.Config{Nodes: 1})
	s.CreateOrganization("Large")
	org := decodeAs[model.Organization](t, s.Do("GET", "{O}", nil))
	env := decodeAs[model.Environment](t, s.Do("GET", "{E}", nil))
	must(t, fleetseed.EditSite(t.Context(), nodes, lab.Bin(t), func(store state.Updater) error {
		err := fleetseed.Seed(t.Context(), store, s.Org, machines)
		for first := 0; first < largeFleet && err == nil; first += 100 {
			err = store.Update(t.Context(), func(tx *state.Tx) (err error) {
				for i := first; i < first+100 && err == nil; i++ {
					if i < machines {
						err = markOffline(tx, org.UUID, i)
					} else {
						err = state.Put(tx, &model.HostRow{Object: model.NewObject(org.UUID, env.UUID, fleetseed.Name(i))})
					}
				}

				return err
			})
		}

		return err
	}))

	return s
}

// markOffline spares the leader from finding out, during the test, that the agent of a seeded host is absent.
func markOffline(tx *state.Tx, orgID string, i int) error {
	env, _ := state.Find[model.EnvironmentRow](tx, model.ObjectNamed(orgID, fleetseed.Environment(i)))
	host, _ := state.Find[model.HostRow](tx, model.ObjectNamed(env.ID, fleetseed.Name(i)))
	agent, _ := state.Find[model.Agent](tx, model.AgentOfHost(host.ID))
	return state.Put(tx, &model.Presence{AgentID: agent.ID, Since: tx.Now()})
}

func TestListOfTenThousandHostsFiltersAndKeepsItsPlace(t *testing.T) {
	t.Parallel()
	s := startLargeFleet(t, 500)
	p := s.Open("{O}/hosts?sort=name")
	p.See("10,000")
	typeKeys(p, "f")
	typed := ""
	for _, letter := range strings.Split("web fra", "") {
		p.Press(letter)
		typed += letter
		p.Wait(fmt.Sprintf(`document.querySelector('[aria-busy=false] [aria-rowcount="%d"]')`, seededWith(typed)+1))
	}

	other := s.Open(p.Eval("location.pathname + location.search"))
	waitText(other, "td.host-name", p.Eval(shownNames))
	other.Close()

	// The 500 hosts with machines come first. Without them they belong among the others.
	p.Visit("{O}/hosts")
	p.Wait(`document.querySelector('[aria-rowcount="10001"]')`)
	p.Eval("scrollTo(0, 300 * 32)")
	p.Click(`css:[aria-rowindex="305"] input`)
	p.Press("JJ", chromedp.ModifierShift)
	p.See("3 selected", "Not provisioned 9,500")
	const place = `[scrollY, document.activeElement.dataset.row, [...document.querySelectorAll("[aria-selected=true]")].map((row) => row.dataset.row), ` + shownNames + "]"
	before := p.Eval(place)
	s.Do("POST", "{O}/rollouts/_start", `{"q": "-state:not-provisioned", "action": "forget"}`)
	p.See("Not provisioned 10,000", "rows changed, sort again")
	waitText(p, "[aria-selected=true] .host-state", "Not provisioned|Not provisioned|Not provisioned")
	if after := p.Eval(place); after != before {
		t.Errorf("scroll position, focus, selection and rows were\n%s\nand are\n%s", before, after)
	}

	p.Eval("scrollTo(0, 4000 * 32)")
	p.Wait(`document.querySelector('[aria-rowindex="4005"]')`)
	waitFocus(p, `[aria-rowindex="307"]`, "")
	p.Eval(`document.querySelector('[aria-rowindex="4005"] input').dispatchEvent(new MouseEvent("click", { shiftKey: true }))`)
	p.Wait(`/3,(699|70[0-2]) selected/.test(probe.text())`) // the first three may be within the range now
}

// seededWith counts the seeded hosts whose names contain all words of a query.
func seededWith(query string) (n int) {
	for i := range largeFleet {
		if !slices.ContainsFunc(strings.Fields(query), func(word string) bool {
			return !strings.Contains(fleetseed.Name(i), word)
		}) {
			n++
		}
	}

	return n
}

func TestChangeOnManyHostsIsRetriedAndSurvivesItsLeader(t *testing.T) {
	t.Parallel()
	s, nodes := lab.Site(t, site.Config{Nodes: 3})
	s.CreateOrganization("Many")
	hosts := numberedHosts("web", 214)
	m := startMachines(s, hosts...)
	p := s.Open("{O}/hosts")
	reapplyAndRetry(p, m, hosts)

	// The last host is off, so the change cannot end before the leader does. The node of the page dies with it.
	before := s.lastChanges()
	m.power(drivers.Off, hosts[213])
	rollout := decodeAs[struct{ ID string }](t,
		s.Do("POST", "{O}/rollouts/_start?batch=40", `{"q": "*", "action": "set", "key": "port", "value": 8443}`))
	p.Visit("{O}/rollouts/" + rollout.ID)
	p.Wait(`document.querySelector(".grid .succeeded")`)
	p.Eval(`(window.statuses = [], setInterval(() => statuses.push(document.querySelector(".topbar > [role=status]").innerText), 50))`)
	leader, err := nodes.Leader(t.Context())
	must(t, err)
	killed := slices.Compact([]*site.Node{nodes.Nodes[leader], nodes.Nodes[0]})
	for _, node := range killed {
		node.Kill()
	}

	p.Wait(`statuses.includes("Connecting")`)
	for _, node := range killed {
		must(t, node.Start())
	}

	m.power(drivers.Start, hosts[213])
	followProgress(p)
	waitText(p, ".topbar > [role=status], .progress .keys", "Live|214 of 214 214 succeeded")
	checkOneMoreChange(s, before, hosts)
}

func TestPageShowsStaleDataWithoutLeader(t *testing.T) {
	t.Parallel()
	s, nodes := lab.Site(t, site.Config{Nodes: 3})
	s.CreateOrganization("Stale")
	s.Do("POST", "{E}/hosts/", `{"name": "web1"}`)
	p := s.Open("{O}/hosts")
	p.See("web1", "Live")
	for _, node := range nodes.Nodes[1:] {
		node.Kill()
	}

	p.Go("{O}/hosts?q=web")
	p.See("Stale: as of", "The cluster is not responding", "web1")
	must(t, nodes.Nodes[1].Start())
	p.See("Live")
}

func reapplyAndRetry(p *Page, m *machineSet, hosts []string) {
	broken := []string{hosts[37], hosts[88], hosts[201]}
	m.edit(hosts...)
	p.See("Drifted 214")
	p.Click("css:tbody input")
	p.Click("Select all 214")
	p.Click("Reapply")
	p.See("Plan: 214 hosts will change")
	p.Click("All 214 selected hosts")
	p.See(strings.Join(hosts, ", "))
	m.block(broken...)
	submit(p)
	p.Click("View rollout")
	followProgress(p)
	waitText(p, ".progress .keys", "214 of 214 211 succeeded 3 failed")
	p.See("3 hosts with this error")
	p.Wait(`document.querySelectorAll(".grid .succeeded").length === 211`)

	before := m.lastChanges()
	m.unblock(broken...)
	p.Click("Retry 3 failed hosts")
	p.See("Plan: 3 hosts will change", strings.Join(broken, ", "))
	submit(p)
	waitText(p, ".progress .keys", "214 of 214 214 succeeded")
	checkOneMoreChange(m.Server, before, broken)
}

// followProgress waits for a change in steps, so that a busy machine has more time as long as the change advances.
func followProgress(p *Page) {
	p.t.Helper()
	for done := 40; done <= 200; done += 40 {
		p.Wait(fmt.Sprintf(`parseInt(document.querySelector(".progress strong")?.innerText) >= %d`, done))
	}
}

// checkOneMoreChange checks that the named hosts got exactly one change since before, and the others none.
func checkOneMoreChange(s *Server, before map[string]int, changed []string) {
	s.t.Helper()
	for _, host := range changed {
		before[host]++
	}

	after := s.lastChanges()
	for host, want := range before {
		if after[host] != want {
			s.t.Errorf("the last change of %s has the number %d, want %d", host, after[host], want)
		}
	}
}
