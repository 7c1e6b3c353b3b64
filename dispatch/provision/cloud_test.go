package provision_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/ec2"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fakeCloud is a fakeDriver without events and without pausing.
type fakeCloud struct {
	*fakeDriver
	terminates bool // the next machine ends before Create has seen it
}

func (c *fakeCloud) Describe() drivers.Description {
	return drivers.Description{ListEvery: 5 * time.Minute, Lacks: []drivers.Action{drivers.Pause}}
}

func (c *fakeCloud) Create(ctx context.Context, call drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	if c.terminates {
		c.terminates = false
		return drivers.Machine{State: drivers.Gone}, drivers.Final(errors.New("it was terminated"))
	}

	return c.fakeDriver.Create(ctx, call, s)
}

func TestMachinesOfACloudAreReplacedAndCheckedWithoutEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.serves = &fakeCloud{fakeDriver: w.fake, terminates: true}
		_, stop := w.lead(&leader{})
		defer stop()

		first := w.provision()
		pass(time.Second)
		w.want(model.HostError, model.MachineError, "it was terminated")
		id := w.ready()
		if id == first {
			t.Error("the new machine has the key of the terminated one")
		}

		err := machines.Power(state.DryRun(w.db.Local(), ""), w.org, w.host, model.ActionPause, w.queries().Driver)
		if model.CodeOf(err) != model.Conflict {
			t.Errorf("pause: %v", err)
		}

		pass(time.Minute)
		w.fake.set(func() { w.fake.machines[id] = drivers.Stopped })
		pass(5 * time.Minute)
		w.want(model.HostReady, model.MachineStopped, "")
		before := w.fake.count("status")
		pass(time.Hour)
		if w.fake.count("status")-before > 12 {
			t.Errorf("the status was asked for %d times in an hour", w.fake.count("status")-before)
		}
	})
}

func TestOnlyPlatformAndOrganizationChooseWhereCredentialsGo(t *testing.T) {
	t.Parallel()
	s := newLibvirtSite(t, remoteURL)
	for class := range s.Drivers.ByClass {
		s.Drivers.ByClass[class] = ec2.New()
	}

	const refusal = "ec2.endpoint: only the platform"
	elsewhere := textSetting("ec2.endpoint", "https://example.org")
	for _, o := range []model.Owner{s.platformContext, s.host, s.environment} {
		s.expectFinding(refusal, true, put(o, elsewhere))
		s.expectFinding(refusal, true, put(s.platform, textSetting("ec2.endpoint", "https://example.com")), put(o, elsewhere))
	}

	for _, o := range []model.Owner{s.platform, s.organization} {
		s.expectFinding(refusal, false, put(o, elsewhere))
	}

	unknown := model.Platform{Name: "p", Driver: model.Driver{ClassName: "program.none"}}
	if err := s.Test(t.Context(), s.DB.Local(), s.Org, unknown, false,
		nil); !strings.Contains(fmt.Sprint(err), "--driver-dir") {
		t.Errorf("a platform of a missing program: %v", err)
	}
}
