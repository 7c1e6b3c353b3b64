//go:build lab

package web

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// fakeMachine has packages in memory, since an agent patches only a whole machine. It learns of a security update with
// its first refresh.
type fakeMachine struct {
	mu        sync.Mutex
	kernel    string
	refreshed bool
	installed map[string]string
}

func (m *fakeMachine) Facts() map[string]any {
	return map[string]any{"os": "debian", "osVersion": "13", "osName": "Debian 13", "osFamily": "debian", "kernel": m.kernel}
}

func (m *fakeMachine) Packages(context.Context) (map[string]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return map[string]string{"curl": m.installed["curl"], "openssl": m.installed["openssl"]}, nil
}

func (m *fakeMachine) Read(_ context.Context, refresh bool) patch.Updates {
	doc := patch.Updates{Manager: "apt", Refreshed: time.Now().Truncate(time.Hour), Reboot: m.RebootReasons()}
	m.mu.Lock()
	defer m.mu.Unlock()

	m.refreshed = m.refreshed || refresh
	doc.Packages = slices.DeleteFunc([]patch.Update{
		{Name: "curl", Installed: m.installed["curl"], Offered: "8.14.1-2"},
		{Name: "openssl", Installed: m.installed["openssl"], Offered: "3.5.4-1", Security: true},
	}, func(u patch.Update) bool { return u.Installed == u.Offered || (u.Security && !m.refreshed) })

	return doc
}

func (m *fakeMachine) Sources(context.Context) (patch.Sources, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return patch.Sources{Packages: []patch.Package{
		{Name: "curl", Version: m.installed["curl"]}, {Name: "openssl", Version: m.installed["openssl"]},
	}}, nil
}

func (*fakeMachine) AddOldCode(context.Context, *patch.Sources) error       { return nil }
func (*fakeMachine) StaleUnits(context.Context, []string) ([]string, error) { return nil, nil }

func (*fakeMachine) RestartStale(context.Context, patch.Restart) (restarted, skipped []string, err error) {
	return nil, nil, nil
}

func (m *fakeMachine) Upgrade(
	_ context.Context, wanted []patch.Upgrade, begin func([]patch.Upgrade) error,
) ([]patch.Upgrade, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, u := range wanted {
		m.installed[u.Name] = u.After
	}

	return wanted, begin(wanted)
}

func (m *fakeMachine) RebootReasons() []string {
	if m.kernel == "6.12.1" {
		return []string{"a newer kernel is installed"}
	}

	return nil
}

func (*fakeMachine) PackagesStamp() string                         { return "" }
func (*fakeMachine) Plugins() fs.FS                                { return fstest.MapFS{} }
func (*fakeMachine) SetDeclared(func() map[string]json.RawMessage) {}
func (*fakeMachine) Verify(context.Context) (bool, error)          { return true, nil }
func (*fakeMachine) Reboot(context.Context) error                  { return errors.ErrUnsupported }
func (*fakeMachine) WaitForBoot(context.Context)                   {}
func (*fakeMachine) Execute(context.Context, []string) (sys.Result, error) {
	return sys.Result{}, errors.ErrUnsupported
}

// startFakeMachine runs a real agent on a fakeMachine, as a host of Production.
func startFakeMachine(s *Server, host, kernel, openssl string) {
	s.t.Helper()
	ctx := s.t.Context()
	log := slog.New(slog.DiscardHandler)
	m := &fakeMachine{kernel: kernel, installed: map[string]string{"curl": "8.14.1-1", "openssl": openssl}}
	answer := decodeAs[struct{ Token, Line string }](s.t, s.Do("POST", "{E}/enrolltokens/", "{}"))
	bus := regexp.MustCompile(`amqps://[\w.:]+`).FindAllString(answer.Line, -1)
	token, err := wire.ParseEnrollToken(answer.Token)
	must(s.t, err)
	st, err := agent.OpenState(quietDir(s.t))
	must(s.t, err)
	s.t.Cleanup(func() { st.Close() })
	must(s.t, agent.Enroll(ctx, st, agent.EnrollOptions{
		Log:       log,
		URLs:      bus,
		Token:     token,
		Name:      host,
		Inventory: m.Facts(),
	}))

	a, err := agent.Open(agent.Options{
		Log:       log,
		State:     st.Dir,
		Identity:  *st.Identity,
		Key:       st.Key,
		Version:   "dev",
		Inventory: m,
		Patcher:   m,
	})

	must(s.t, err)
	var wg sync.WaitGroup
	wg.Go(func() { _ = a.Connect(ctx, st.Dir, bus) }) // the test ends both
	wg.Go(func() { _ = a.Run(ctx) })
	s.t.Cleanup(func() {
		wg.Wait()
		a.Close()
	})
}

func TestUpdatesOfFakeMachinesAreListedAndInstalled(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Patched")
	startFakeMachine(s, "web1", "6.12.1", "3.0.11-1")
	startFakeMachine(s, "web2", "6.12.48", "3.5.1-1")
	s.waitHosts("updates:any package:curl", 2)
	p := s.Open("{O}")
	p.See("2 hosts with updates", "1 host to reboot")
	p.Screenshot("overview-updates")
	p.Click("All updates")
	p.See("curl 8.14.1-1 8.14.1-2 Other web1")
	inspect(p, "inventory-updates")
	p.Screenshots("inventory-updates")
	p.Wait(`!document.querySelector("main :is(.query, .facets)")`) // the fields above the list are the only filter
	p.Click("Packages")
	p.Fill("Package", "open*")
	p.Fill("Older than", "3.0.15")
	waitText(p, "tbody td:nth-child(-n+3)", "openssl|3.0.11-1|web1")
	p.Screenshots("inventory-packages")
	p.Click("Facts")
	p.Fill("Fact", "kernel")
	waitText(p, "tbody td:last-child", "6.12.1|6.12.48")
	p.Screenshot("inventory-facts")
	p.Fill("Hosts", "reboot:required")
	waitText(p, "tbody td:first-child", "web1")

	p.Visit("{O}/hosts?sort=name")
	waitText(p, "td.host-updates", "1 pending, reboot|1 pending")
	p.Click("css:th input")
	p.Screenshots("hosts-updates")
	p.Click("Install updates")
	p.Click("Only security updates")
	p.See("2 of 2 hosts have refreshed", "Plan: 2 hosts will change", "3.5.4-1")
	p.Click("Rollout:")
	p.Fill("Batch", "1")
	p.See("in batches of 1")
	p.Axe()
	p.Screenshot("patch-dialog")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("2 succeeded", "1 package, needs a reboot", "openssl 3.0.11-1 3.5.4-1")
	inspect(p, "patch")

	p.Visit("{O}/inventory/updates?hosts=web2")
	p.Click("Install updates")
	p.See("Install updates on web2", "Plan: 1 host will change", "8.14.1-2")
	runShownCommand(p, " --dry-run")
	p.Click("Cancel")

	p.Visit("{O}/hosts/Production/web1/updates")
	p.See("Needs a reboot: a newer kernel is installed")
	waitText(p, "tbody td:first-child", "curl")
	inspect(p, "host-updates")
	p.Click("Reboot")
	p.Fill("Time to return", "5m")
	p.See("Plan: 1 host will reboot", "Rollout:")
	runShownCommand(p, " --dry-run")
}
