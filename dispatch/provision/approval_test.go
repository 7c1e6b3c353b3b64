package provision_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/drivers/pxe"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	keyURL    = "libvirt.connectUrl"
	localURL  = "qemu:///system?socket=/nonexistent"
	remoteURL = "qemu+ssh://hypervisor/system" // without a key, so nothing is dialed

	member, admin = false, true
)

// libvirtSite is a host with a platform of the real libvirt driver, which finds no daemon.
type libvirtSite struct {
	*coretest.World
	provision.DriverQueries
	host, platform, distribution, platformContext, distributionContext, environment, organization model.Owner
}

// newLibvirtSite creates a site whose operator allows the node's own libvirt. url is the platform's address.
func newLibvirtSite(t *testing.T, url string) *libvirtSite {
	s := &libvirtSite{
		World: coretest.New(t),
		DriverQueries: provision.DriverQueries{
			Drivers:      drivers.Set{ByClass: map[string]drivers.Driver{libvirt.Class: libvirt.New()}},
			Reach:        func(*model.OrganizationRow) drivers.Reach { return drivers.Reach{Local: true} },
			ClusterID:    func() string { return "here" },
			MachineToken: func(state.Reader, *model.MachineRow) (string, error) { return "token", nil },
		},
	}

	s.Do(s.as(admin, s.createPlatform("lab", textSetting(keyURL, url))))
	s.Do(func(tx *state.Tx) error {
		d, err := orchestrate.CreateDistribution(tx, s.Org, model.Distribution{Name: "os"}, "")
		s.Must(err)
		h, err := orchestrate.CreateHost(tx, s.Org, s.Env, model.Host{
			Name:         "web1",
			Platform:     new("lab"),
			Distribution: new("os"),
		})

		s.Must(err)
		onPlatform, p, _ := lookup.PlatformOf(tx, s.Org, h.ID)
		onDistribution, _, _ := lookup.DistributionOf(tx, s.Org, h.ID)
		s.host = lookup.OwnerOf(h)
		s.platform = lookup.OwnerOf(p)
		s.distribution = lookup.OwnerOf(d)
		s.platformContext = lookup.OwnerOf(onPlatform)
		s.distributionContext = lookup.OwnerOf(onDistribution)
		return nil
	})

	s.environment = s.Owner(model.LevelEnvironment, s.Env)
	s.organization = lookup.OwnerOfOrganizationID(s.Org)
	return s
}

func textSetting(key, value string) model.Setting {
	return model.Setting{Key: key, Value: model.ToJSON(value)}
}

// as runs a write with the check that the API adds.
func (s *libvirtSite) as(admin bool, write coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		if err := write(tx); err != nil {
			return err
		}

		return coretest.Err(s.CheckWrite(tx, admin))
	}
}

func (s *libvirtSite) createPlatform(name string, settings ...model.Setting) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreatePlatform(tx, s.Org, model.Platform{
			Name:     name,
			Driver:   model.Driver{ClassName: libvirt.Class},
			Settings: settings,
			Files:    []model.File{{Name: "libvirt.domain.fmt"}},
		}))
	}
}

func put(o model.Owner, settings ...model.Setting) coretest.Write {
	return func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, o, settings, true, delivery.Trigger{})
	}
}

func (s *libvirtSite) link(key string, to model.Owner, toKey string) model.Setting {
	return model.Setting{Key: key, Link: lookup.OwnerPath(s.DB.Local(), to) + "/settings/" + toKey}
}

// expectFinding checks whether the check of provisioning after the writes reports a string.
func (s *libvirtSite) expectFinding(text string, want bool, writes ...coretest.Write) {
	s.T.Helper()
	tx := state.DryRun(s.DB.Local(), "")
	for _, write := range writes {
		s.Must(write(tx))
	}

	s.Must(machines.Provision(tx, s.Org, s.host.ID, s.Driver))
	if got := fmt.Sprint(s.Check(s.T.Context(), tx, s.host.ID, func() {})); strings.Contains(got, text) != want {
		s.T.Errorf("want %q: %t, got: %s", text, want, got)
	}
}

func TestPathOnTheHypervisorComesOnlyFromTheDistribution(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	const refusal = "only the distribution itself"
	for _, key := range []string{"image", "vmlinuzPath", "initrdPath"} {
		for _, o := range []model.Owner{s.distributionContext, s.host, s.environment, s.organization} {
			for _, value := range []string{"/etc/shadow", " /etc/shadow", "etc/shadow"} {
				s.expectFinding(key+": "+refusal, true, put(o, textSetting(key, value)))
			}

			s.expectFinding(refusal, false, put(o, textSetting(key, "debian.img")))
			s.expectFinding(refusal, false, put(o, textSetting(key, "http://example.org/a")))
		}

		s.expectFinding(refusal, false, put(s.distribution, textSetting(key, "/srv/a")))
		s.expectFinding(refusal, true, put(s.distribution, textSetting("disk", "/dev/sda")),
			put(s.host, s.link(key, s.distribution, "disk")))
		s.expectFinding(refusal, true, put(s.host, textSetting("x", "/etc/shadow")),
			put(s.distribution, s.link(key, s.host, "x")))
		for _, template := range []string{"${x}", "/${x}", "/e${x}", "/./${x}", "<#if true>${x}</#if>"} {
			s.expectFinding(refusal, true, put(s.host, textSetting("x", "/etc/shadow")),
				put(s.distribution, textSetting(key, template)))
		}

		below := put(s.distribution, textSetting(key, "/srv/${x}"))
		s.expectFinding(key+": ", false, below, put(s.host, textSetting("x", "a/b")))
		s.expectFinding("without ..", true, below, put(s.host, textSetting("x", "../etc/shadow")))
	}

	s.expectFinding(refusal, true, put(s.host, textSetting("image", "file:///etc/shadow")))
	s.expectFinding(refusal, true, put(s.host, textSetting("image", "/etc/x://shadow")))
	s.expectFinding(refusal, true, put(s.distributionContext, textSetting("initrd", "/etc/shadow")))
	installer := put(s.distribution, textSetting("mirror", "http://example.org"), textSetting("vmlinuzPath", "/linux"))
	s.expectFinding(refusal, false, installer, put(s.host, textSetting("initrdPath", "/initrd")))
	s.expectFinding(refusal, true, installer,
		put(s.host, textSetting("initrdPath", "/etc/shadow"), textSetting("mirror", "/")))
	s.expectFinding(refusal, true, installer,
		put(s.host, textSetting("initrdPath", "/etc/shadow"), textSetting("image", "debian.img")))
}

func TestTemplateGetsNoPathThatTheDriverHasNotChecked(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	s.Do(put(s.host, textSetting("initrd", "/etc/shadow")))
	s.Do(func(tx *state.Tx) error {
		return orchestrate.PutFileContent(tx, s.Org, s.platform.ID, "libvirt.domain.fmt",
			[]byte(`${_distribution.initrd!"none"}`))
	})

	if text, err := plan.RenderForMachine(plan.RenderPlatformFile, s.DB.Local(), s.Org, s.host.ID,
		"libvirt.domain.fmt", plan.Boot{}); string(text) != "none" {
		t.Errorf("got %q, %v", text, err)
	}
}

func TestPathForOneHostIsForbiddenWhenItIsSet(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	for _, o := range []model.Owner{s.host, s.distributionContext} {
		for _, key := range []string{"image", "vmlinuzPath", "initrdPath"} {
			s.Refused(model.Forbidden, "only a distribution", s.as(admin, put(o, textSetting(key, "/etc/shadow"))))
		}
	}

	s.Do(s.as(member, put(s.Owner(model.LevelHost, s.Host("plain")), textSetting("image", "/srv/logo.png"))))
	s.Do(s.as(member, put(s.distribution, textSetting("image", "/srv/a"), textSetting("mirror", "http://example.org"))))
	s.Do(s.as(member, put(s.host, textSetting("vmlinuzPath", "/linux"))))
}

func TestOnlyAPlatformAsksForContainers(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	containers := textSetting(keyURL, "lxc+ssh://hypervisor/system")
	s.expectFinding("may ask for containers", true, put(s.host, containers))
	s.expectFinding("may ask for containers", false, put(s.platform, containers))
}

func TestOnlySiteAdministratorChangesPlatformOnTheNode(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, localURL)
	s.Do(s.as(member, s.createPlatform("far", textSetting(keyURL, remoteURL))))
	row, _ := lookup.ByName[model.PlatformRow](s.DB.Local(), s.Org, "far")
	far := lookup.OwnerOf(row)
	for name, write := range map[string]coretest.Write{
		"create":             s.createPlatform("p", textSetting(keyURL, "lxc:///system")),
		"create without URL": s.createPlatform("p"),
		"create with a link": s.createPlatform("p", s.link(keyURL, s.platform, keyURL)),
		"clone": func(tx *state.Tx) error {
			return coretest.Err(orchestrate.ClonePlatform(tx, s.Org, s.platform.ID, "p"))
		},
		"template": func(tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, s.Org, s.platform.ID, "libvirt.domain.fmt", []byte("<domain/>"))
		},
		"parameter": func(tx *state.Tx) error {
			return coretest.Err(orchestrate.CreateParameter(tx, s.Org, s.platform.ID, model.Parameter{Name: "n", Key: "k"}))
		},
		"setting":          put(s.platform, textSetting("vm_memory", "1")),
		"move away":        put(s.platform, textSetting(keyURL, remoteURL)),
		"move to the node": put(far, textSetting(keyURL, "qemu+unix:///system")),
		"delete the URL": func(tx *state.Tx) error {
			return orchestrate.DeleteSetting(tx, far, keyURL, delivery.Trigger{})
		},
		"URL of host":         put(s.host, textSetting(keyURL, "test:///etc/passwd")),
		"empty URL":           put(s.platformContext, textSetting(keyURL, "")),
		"URL of environment":  put(s.environment, textSetting(keyURL, localURL)),
		"URL of organization": put(s.organization, textSetting(keyURL, localURL)),
	} {
		if err := s.Try(s.as(member, write)); model.CodeOf(err) != model.Forbidden {
			t.Errorf("%s by a member: %v", name, err)
		}

		if err := s.as(admin, write)(state.DryRun(s.DB.Local(), "")); err != nil {
			t.Errorf("%s by an administrator: %v", name, err)
		}
	}

	doc := model.Platform{
		Name:     "p",
		Driver:   model.Driver{ClassName: libvirt.Class},
		Settings: []model.Setting{textSetting(keyURL, localURL)},
	}

	s.ExpectError(s.Test(t.Context(), s.DB.Local(), s.Org, doc, member, nil), model.Forbidden, "administrator")
	s.ExpectError(s.Test(t.Context(), s.DB.Local(), s.Org, doc, admin, nil), model.Invalid, "/nonexistent")
}

func TestNodeIsReachedOnlyThroughApprovedRows(t *testing.T) {
	t.Parallel()
	const refusal = "a cluster administrator must set"
	s := newLibvirtSite(t, localURL)
	other := textSetting(keyURL, localURL+"2")
	s.expectFinding(refusal, false)
	s.expectFinding(refusal, false, s.as(admin, put(s.host, other)))
	s.expectFinding(refusal, true, put(s.host, other)) // as by a job or a later wave
	s.expectFinding(refusal, true, s.as(member, put(s.host, textSetting("x", localURL), s.link(keyURL, s.host, "x"))))
	s.expectFinding(refusal, true, s.as(member, put(s.host, model.Setting{Key: keyURL, Property: "unknown"})))

	image := put(s.distribution, textSetting("image", "/etc/shadow"))
	s.expectFinding(refusal, true, s.as(member, image))
	s.Do(s.as(admin, image))
	s.expectFinding(refusal, false, s.as(member, image))
	s.expectFinding(refusal, true, s.as(member, put(s.distribution, textSetting("image", "/etc/gshadow"))))

	// A member has prepared the platform before the operator allowed the node.
	s = newLibvirtSite(t, remoteURL)
	allowed := s.Reach
	s.Reach = nil
	s.Do(s.as(member, put(s.platform, textSetting(keyURL, localURL))))
	s.Reach = allowed
	s.expectFinding(refusal, true)
	s.expectFinding(refusal, true, s.as(admin, put(s.host, other)))
	s.expectFinding(refusal, false, s.as(admin, put(s.platform, textSetting(keyURL, localURL))))
}

func TestSettingThatExistingMachinesGetLaterOrNeverWarns(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	expect := func(o model.Owner, key, want string) {
		t.Helper()
		tx := state.DryRun(s.DB.Local(), "")
		s.Must(put(o, textSetting(key, "2"))(tx))
		warnings, err := s.CheckWrite(tx, member)
		if got := strings.Join(warnings, ""); err != nil || !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("%s at %s: %q, %v; want %q", key, o.Level, got, err, want)
		}
	}

	expect(s.host, "vm_memory", "")
	s.Do(func(tx *state.Tx) error {
		return state.Put(tx, &model.MachineRow{
			ID:         model.NewID(),
			OrgID:      s.Org,
			HostID:     s.host.ID,
			PlatformID: s.platform.ID,
			Handle:     "{}",
		})
	})

	for _, o := range []model.Owner{s.platformContext, s.host, s.environment, s.organization, s.platform} {
		expect(o, "vm_memory", "at their next start")
		for _, p := range libvirt.New().Defaults().Parameters {
			if !strings.HasSuffix(p.Key, "Key") && !strings.HasSuffix(p.Key, "Cert") { // credentials apply at once
				expect(o, p.Key, "existing machines")
			}
		}
	}

	expect(s.Owner(model.LevelEnvironment, s.Environment("Other")), "vm_memory", "")
	expect(s.distribution, "vm_memory", "")
}

func TestDryRunShowsTheTypeThatTheDomainGets(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	s.Do(put(s.host, textSetting("libvirt.type", "qemu"), textSetting("libvirt.network", "inner")))
	const file = "libvirt.domain.fmt"
	for template, want := range map[string][]string{
		string(libvirt.New().Defaults().Files[file]): {"type='qemu'", "network='inner'", "mode='maximum'"},
		"<domain type='kvm'/>":                       {"replaces the domain's type by qemu"},
	} {
		s.Do(func(tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, s.Org, s.platform.ID, file, []byte(template))
		})
		s.ExpectJSON(s.DryRun(func(tx *state.Tx) error {
			return machines.Provision(tx, s.Org, s.host.ID, s.Driver)
		}), want...)
	}
}

func TestMachineThatLeftItsPlatformIsKeptWhileItsAgentIsConnected(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		id := w.ready()
		connected := func(up bool) {
			w.do(func(tx *state.Tx) error { return state.Put(tx, &model.Presence{AgentID: "agent-" + id, Up: up}) })
		}
		connected(true)
		h.set(func() { delete(h.machines, id) })
		pass(10 * time.Minute)
		for name, write := range map[string]coretest.Write{
			"provision": func(tx *state.Tx) error { return machines.Provision(tx, w.org, w.host, w.driver) },
			"destroy":   func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) },
		} {
			if err := w.db.Update(w.t.Context(), write); model.CodeOf(err) != model.Conflict ||
				!strings.Contains(err.Error(), "muster machine forget") {
				w.t.Errorf("%s: %v", name, err)
			}
		}

		connected(false)
		if w.ready() == id || h.count("destroy") != 0 {
			w.t.Errorf("want a new machine and no destruction, got %d", h.count("destroy"))
		}
	})
}

func TestProvisioningWarnsIfTheNodeHasNoAgentToInstall(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		file            string
		packages, warns bool
	}{{"${_agent.install_url}", false, true}, {"${_agent.install_url}", true, false}, {"${_agent.token}", false, false}} {
		s := newLibvirtSite(t, remoteURL)
		s.HasAgentPackages = func() bool { return c.packages }
		tx := state.DryRun(s.DB.Local(), "")
		d, err := orchestrate.CreateDistribution(tx, s.Org,
			model.Distribution{Name: "cloud", Files: []model.File{{Name: "user-data"}}}, "")
		s.Must(err)
		s.Must(orchestrate.PutFileContent(tx, s.Org, d.ID, "user-data", []byte(c.file)))
		h, err := orchestrate.CreateHost(tx, s.Org, s.Env, model.Host{
			Name:         "web2",
			Platform:     new("lab"),
			Distribution: new("cloud"),
		})

		s.Must(err)
		s.Must(machines.Provision(tx, s.Org, h.ID, s.Driver))
		if warnings, err := s.CheckWrite(tx, admin); err != nil ||
			strings.Contains(fmt.Sprint(warnings), "no agent packages") != c.warns {
			t.Errorf("%+v: %q, %v", c, warnings, err)
		}
	}
}

func TestScriptOfPXERendersInAPreview(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	tx := state.DryRun(w.DB.Local(), "")
	_, err := orchestrate.CreatePlatform(tx, w.Org, model.Platform{
		Name:   "rack",
		Driver: model.Driver{ClassName: pxe.Class},
	})

	w.Must(err)
	h, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "web1", Platform: new("rack")})
	w.Must(err)
	script, err := plan.RenderPlatformFile(tx, w.Org, h.ID, "pxe.ipxe.fmt", resolve.SeeAll,
		plan.Boot{Files: pxe.New().Defaults().Files})
	if err != nil || !strings.Contains(string(script), "kernel http://MIRROR/KERNEL ") {
		t.Errorf("%s, %v", script, err)
	}
}
