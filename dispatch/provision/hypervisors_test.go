package provision_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// agentSite has the hosts hv1 and hv2, whose agents report hypervisors, and web2 on the platform of hv1. Each stream
// fails with the name of the host that it would reach.
type agentSite struct {
	*libvirtSite
	hv1, hv2, env string
}

func newAgentSite(t *testing.T) *agentSite {
	t.Parallel()
	s := &agentSite{libvirtSite: newLibvirtSite(t, remoteURL)}
	s.Drivers.ByClass[model.AgentDriver] = libvirt.AgentDriver{Driver: libvirt.New()}
	s.View = s.DB.View
	s.DialHypervisor = func(_ context.Context, a *model.Agent, _ int) (net.Conn, error) {
		return nil, errors.New("dialed " + s.HostRow(a.HostID).Name)
	}
	s.hv1 = s.Enroll("a1", "hv1")
	s.hv2 = s.Enroll("a2", "hv2")
	s.env, _, _ = strings.Cut(lookup.HostPath(s.DB.Local(), s.HostRow(s.hv1)), "/")
	s.report(s.hv1, "qemu:///system")
	s.report(s.hv2, "qemu:///system")
	s.platform = lookup.OwnerOf(s.named("hv1"))
	s.Do(func(tx *state.Tx) error {
		h, err := orchestrate.CreateHost(tx, s.Org, s.Env, model.Host{
			Name:         "web2",
			Platform:     new("hv1"),
			Distribution: new("os"),
		})

		s.Must(err)
		onPlatform, _, err := lookup.PlatformOf(tx, s.Org, h.ID)
		s.host = lookup.OwnerOf(h)
		s.platformContext = lookup.OwnerOf(onPlatform)
		return err
	})

	return s
}

// report records new facts of a host, and does the leader's work.
func (s *agentSite) report(hostID, uri string) {
	s.Do(func(tx *state.Tx) error {
		a, _ := state.Find[model.Agent](tx, model.AgentOfHost(hostID))
		facts := inventory.Answer{
			AgentID: a.ID,
			HostID:  hostID,
			Command: model.DocumentFacts,
			Value:   model.ToJSON(map[string]string{"hypervisor": uri, "kernel": model.NewID()}),
		}

		return inventory.Record(tx, s.Org, []inventory.Answer{facts.Validated()}, inventory.DefaultRetention(), 1<<20)
	})

	s.follow()
}

func (s *agentSite) follow() {
	_, parameters, files := s.Defaults(model.AgentDriver)
	for _, id := range machines.HypervisorsToFollow(s.DB.Local()) {
		s.Do(func(tx *state.Tx) error { return machines.FollowHypervisor(tx, id, parameters, files) })
	}

	if due := machines.HypervisorsToFollow(s.DB.Local()); len(due) > 0 {
		s.T.Fatalf("the work on %v does not end", due)
	}
}

func (s *agentSite) named(name string) *model.PlatformRow {
	s.T.Helper()
	p, err := lookup.ByName[model.PlatformRow](s.DB.Local(), s.Org, name)
	s.Must(err)
	return p
}

// adminOf returns the permissions of an administrator of some hosts. The empty id stands for the organization.
func adminOf(hosts ...string) machines.Manages {
	return func(_, hostID string) bool { return slices.Contains(hosts, hostID) }
}

func by(manages machines.Manages, write coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		if err := write(tx); err != nil {
			return err
		}

		return machines.GrantHypervisors(tx, manages)
	}
}

func (s *agentSite) pointAt(host string) model.Setting {
	return textSetting(model.AgentHostKey, s.env+"/"+host)
}

func (s *agentSite) create(orgID, name string, settings ...model.Setting) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreatePlatform(tx, orgID, model.Platform{
			Name:     name,
			Driver:   model.Driver{ClassName: model.AgentDriver},
			Settings: settings,
		}))
	}
}

func (s *agentSite) update(platform, patch string) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdatePlatform(tx, s.Org, s.named(platform).ID, []byte(patch)))
	}
}

// expectListing checks the error with which a platform is listed.
func (s *agentSite) expectListing(platform, want string) {
	s.T.Helper()
	if _, err := s.Objects(s.T.Context(), s.DB.Local(), s.named(platform)); !strings.Contains(fmt.Sprint(err), want) {
		s.T.Errorf("platform %s: want %q, got: %v", platform, want, err)
	}
}

func TestPlatformOfAHypervisorAppearsOnce(t *testing.T) {
	s := newAgentSite(t)
	s.expectListing("hv2", "dialed hv2")
	s.Do(func(tx *state.Tx) error { return orchestrate.DeletePlatform(tx, s.Org, s.named("hv2").ID) })
	for _, uri := range []string{"qemu:///system", "", "lxc:///system"} {
		s.report(s.hv2, uri)
	}

	taken := s.Enroll("a3", "lab")
	s.report(taken, "qemu:///system")
	s.report(s.Enroll("a4", "plain"), "")
	var later string
	s.Do(func(tx *state.Tx) error {
		h, err := orchestrate.CreateHost(tx, s.Org, s.Env, model.Host{Name: "later"})
		s.Must(err)
		later = h.ID
		return nil
	})

	s.Do(by(adminOf(later), s.create(s.Org, "prepared", s.pointAt("later"))))
	s.expectListing("prepared", "has no agent")
	s.report(s.Enroll("a5", "later"), "qemu:///system")
	s.expectListing("prepared", "dialed later")
	var names []string
	for _, p := range lookup.All[model.PlatformRow](s.DB.Local(), s.Org) {
		if p.Hypervisor != nil {
			names = append(names, p.Name)
		}
	}

	if want := []string{"hv1", "lab-" + strings.ToLower(taken[:8]),
		"prepared"}; !slices.Equal(slices.Sorted(slices.Values(names)), want) {
		t.Errorf("the platforms are %v, want %v", names, want)
	}

	s.report(s.hv1, "")
	s.expectListing("hv1", "reports no hypervisor")
	s.report(s.hv1, "qemu+ssh://elsewhere/system?socket=/run/docker.sock")
	s.expectListing("hv1", "dialed hv1")
}

func TestOnlyAnAdministratorOfTheHostChangesItsPlatforms(t *testing.T) {
	s := newAgentSite(t)
	s.Do(by(adminOf(), put(lookup.OwnerOf(s.named("lab")), s.pointAt("hv1")))) // another driver ignores it
	writes := map[string]coretest.Write{
		"create": s.create(s.Org, "new", s.pointAt("hv1")),
		"clone": func(tx *state.Tx) error {
			return coretest.Err(orchestrate.ClonePlatform(tx, s.Org, s.platform.ID, "copy"))
		},
		"point":   put(lookup.OwnerOf(s.named("hv2")), s.pointAt("hv1")),
		"away":    put(s.platform, s.pointAt("hv2")),
		"setting": put(s.platform, textSetting("libvirt.pool", "other")),
		"to agent": s.update("lab",
			`{"driver": {"className": "com.guardis.cortex.server.services.provisioning.SynapseAgentDriver"}}`),
		"to other": s.update("hv1", `{"driver": {"className": "`+libvirt.Class+`"}}`),
		"template": func(tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, s.Org, s.platform.ID, "libvirt.domain.fmt", []byte("<domain/>"))
		},
	}

	for name, write := range writes {
		if err := s.Try(by(adminOf(s.hv2), write)); model.CodeOf(err) != model.Forbidden {
			t.Errorf("%s by the administrator of another host: %v", name, err)
		}

		if err := by(adminOf(s.hv1, s.hv2), write)(state.DryRun(s.DB.Local(), "")); err != nil {
			t.Errorf("%s by the administrator: %v", name, err)
		}
	}

	s.Refused(model.Forbidden, "only an administrator", by(adminOf(), s.create(s.Org, "new", s.pointAt("missing"))))
	s.Refused(model.Invalid, "there is no host", by(adminOf(""), s.create(s.Org, "new", s.pointAt("missing"))))
	s.Refused(model.Invalid, "there is no host",
		by(adminOf("", s.hv1), s.create(s.OtherOrganization(), "new", s.pointAt("hv1"))))
	s.Do(put(s.organization, textSetting("where", s.env+"/hv1")))
	s.Refused(model.Invalid, "not by a link",
		by(adminOf(s.hv1), put(s.platform, s.link(model.AgentHostKey, s.organization, "where"))))
	doc := model.Platform{Driver: model.Driver{ClassName: model.AgentDriver}, Settings: []model.Setting{s.pointAt("hv1")}}
	s.ExpectError(s.Test(t.Context(), s.DB.Local(), s.Org, doc, admin, adminOf(s.hv2)),
		model.Forbidden, "only an administrator")
	s.ExpectError(s.Test(t.Context(), s.DB.Local(), s.Org, doc, member, adminOf(s.hv1)), model.Invalid, "dialed hv1")
}

func TestSettingsAndUncheckedWritesReachNoOtherHypervisor(t *testing.T) {
	s := newAgentSite(t)
	for _, o := range []model.Owner{s.platformContext, s.host, s.environment, s.organization} {
		s.expectFinding("only the platform may set this", true, put(o, s.pointAt("hv2")))
		s.expectFinding("belongs to the server", false, put(o, textSetting(keyURL, localURL)))
	}

	s.Refused(model.Invalid, "reached through the agent", s.as(admin, put(s.platform, textSetting(keyURL, remoteURL))))
	s.expectFinding("opens no paths", true, s.as(admin, put(s.distribution, textSetting("image", "/etc/shadow"))))
	s.Do(s.create(s.Org, "imported", s.pointAt("hv2")))
	s.expectListing("imported", "set it again")
	s.Do(by(adminOf(s.hv2), put(lookup.OwnerOf(s.named("imported")), s.pointAt("hv2"))))
	s.expectListing("imported", "dialed hv2")
	s.Do(put(s.platform, s.pointAt("hv2")))
	s.expectListing("hv1", "dialed hv1")
}

func TestPlatformFollowsItsHostAndNotItsName(t *testing.T) {
	s := newAgentSite(t)
	s.Environment("Branch")
	s.Do(s.UpdateHost(s.hv1, `{"name": "old", "environment": "Branch"}`))
	s.Do(s.UpdateHost(s.hv2, `{"name": "hv1"}`))
	s.Do(by(adminOf(s.hv1, s.hv2), put(s.platform, textSetting("libvirt.pool", "other"))))
	s.expectListing("hv1", "dialed old")
	s.follow()
	s.ExpectJSON(lookup.OwnSettings(s.DB.Local(), s.platform), `"Branch/old"`)

	s.Do(func(tx *state.Tx) error {
		return state.Put(tx, &model.MachineRow{
			ID:         model.NewID(),
			OrgID:      s.Org,
			HostID:     s.host.ID,
			PlatformID: s.platform.ID,
			Handle:     "{}",
		})
	})

	s.Refused(model.Conflict, "has machines", by(adminOf(s.hv1, s.hv2), put(s.platform, s.pointAt("hv1"))))

	s.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, s.Org, s.hv2) })
	s.Enroll("a3", "hv1")
	s.report(s.hv2, "qemu:///system")
	s.expectListing("hv2", "has enrolled after")
	s.Do(by(adminOf(s.hv2), put(lookup.OwnerOf(s.named("hv2")), s.pointAt("hv1"))))
	s.expectListing("hv2", "dialed hv1")

	s.Do(func(tx *state.Tx) error {
		return errors.Join(delivery.DeleteMachine(tx, s.Org, s.hv2), orchestrate.DeleteHost(tx, s.Org, s.hv2))
	})
	s.Enroll("a4", "hv1")
	s.expectListing("hv2", "was deleted")
}
