package rollout_test

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	provisioning "github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestShareCountsOnlyHostsWithWork(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	for i := range 9 {
		name := fmt.Sprint("other", i)
		s.IDs[name] = s.Enroll(name, name)
		s.Names = append(s.Names, name)
	}

	s.Expect(s.Act(waves{Batch: "34%"}, `"action": "handler", "application": "web", "handler": "reload"`),
		"succeeded", counts{Succeeded: 3, Skipped: 9})
	s.Expect(s.Act(waves{Batch: "34%"}, `"action": "set", "key": "port", "value": "81"`),
		"succeeded", counts{Succeeded: 12})
	s.ExpectWaves(1, 1, 1, 1, 1, 1)
}

func TestLinkedHostsAreHostsOfTheRollout(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int{4, 66} { // the changes of many are planned later
		s := coretest.NewSite(t, hosts)
		s.Set(s.Owner(model.LevelHost, s.IDs["h00"]), coretest.PlainSetting("address", `"80"`))
		s.Set(s.Owner(model.LevelEnvironment, s.Env), model.Setting{
			Key:  "port",
			Link: "organizations/Demo/environments/Default/hosts/h00/settings/address",
		})

		s.Settle()
		s.TakeWaves()
		all := s.Names
		s.Names = all[:1]
		s.Failing = []string{"h02"}
		id := s.Act(waves{Batch: "1"}, `"action": "set", "key": "address", "value": "81"`)
		s.Names = all
		s.Expect(id, "stopped", counts{Succeeded: 2, Failed: 1, Pending: hosts - 3})
		s.ExpectWaves(1, 1, 1)
		s.ExpectFiles("h03")
	}
}

func TestTurnOfADestructionEndsWithTheAnswerOfThePlatform(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	platform, _ := s.PlatformAndDistribution()
	s.Do(func(tx *state.Tx) error {
		for _, id := range s.IDs {
			i, _ := state.Edit[model.MachineRow](tx, id)
			i.PlatformID = platform
			if err := state.Put(tx, i); err != nil {
				return err
			}
		}

		return nil
	})

	answer := func(result provisioning.DriverResult) {
		s.Lead()
		for _, w := range state.List[model.MachineWork](s.DB.Local(), model.MachineWorkOf(s.Org)) {
			s.Do(func(tx *state.Tx) error { return provisioning.RecordDriverResult(tx, w.MachineID, w.Mark, result) })
		}
	}

	id := s.Act(waves{Batch: "1"}, `"action": "destroy"`)
	s.Expect(id, "running", counts{Running: 1, Pending: 1})
	answer(provisioning.DriverResult{Error: "the disk is busy"})
	s.Expect(id, "stopped", counts{Failed: 1, Pending: 1})
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(id), model.RolloutFailed), "still on the platform: the disk is busy")
	s.Expect(control(s, id, rollout.VerbRetry), "running", counts{Running: 1, Pending: 1})
	answer(provisioning.DriverResult{})
	answer(provisioning.DriverResult{})
	s.Expect(id, "succeeded", counts{Succeeded: 2})
}

func TestShorterMaintenanceWindowDoesNotEndALongerOne(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	pause := func(length string) coretest.Write {
		return func(tx *state.Tx) error { return orchestrate.PauseHost(tx, s.Org, s.IDs["h00"], length, "") }
	}
	s.Do(pause("1h"))
	s.Refused(model.Conflict, "end it first with muster host resume h00", pause("2s"))
	s.Expect(s.Act(waves{}, `"action": "pause", "for": "10m"`), "succeeded", counts{Succeeded: 1, Skipped: 1})
	s.Do(pause("2h"))
}
