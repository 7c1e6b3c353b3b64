package cli

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// expectSoaks runs a command, and checks how many soaks of ten minutes its rollout takes.
func (sh *shell) expectSoaks(hosts *coretest.Site, line string, want int) {
	sh.t.Helper()
	sh.ok(line + " --detach")
	hosts.Settle()
	soaks := 0
	for ; soaks <= want && sh.ok("rollout list --state open -o name") != ""; soaks++ {
		hosts.Advance(10 * time.Minute)
		hosts.Settle()
	}

	if soaks != want {
		sh.t.Fatalf("muster %s took %d soaks, want %d", line, soaks, want)
	}
}

func TestSoakOfAnEnvironmentAppliesToEditsButNotToRevertsOrActions(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.edit("muster.yaml", "environments:", "roles: {web: {hosts: '*', applications: [web]}}\nenvironments:")
	e.edit("muster.yaml", "hello", "hi")
	e.expectSoaks(hosts, "apply "+e.folder, 0)
	e.ok("env edit Alpha --batch 1 --soak 10m")
	e.expectOutput("promote Alpha --dry-run", exitDone, "soak 10m")
	e.expectSoaks(hosts, "promote Alpha", 2)

	e.expectSoaks(hosts, "setting set greeting=hey", 0)
	e.expectSoaks(hosts, "promote Alpha --batch all", 1)
	e.expectSoaks(hosts, "revert "+e.newestRevision(), 0)
	e.expectSoaks(hosts, "setting set port=1 --env Alpha --soak 20m", 4)
	e.expectSoaks(hosts, "host reapply -l env:Alpha", 0)

	// Each flag leaves the other as it is.
	e.ok("env edit Alpha --batch all")
	e.expectSoaks(hosts, "setting set port=2 --env Alpha", 1)
	e.ok("env edit Alpha --soak=")
	e.expectSoaks(hosts, "setting set port=3 --env Alpha", 0)
}

// soakingShop returns a site whose environment has a soak, with an edit that is not applied yet.
func soakingShop(t *testing.T, count int) (exported, *coretest.Site) {
	t.Helper()
	e, hosts := shop(t, count)
	e.edit("muster.yaml", "environments:\n  Dev:",
		"roles: {web: {hosts: '*', applications: [web]}}\nwaves: {batch: 1}\nenvironments:\n  Dev:\n    waves: {soak: 10m}")
	e.edit("muster.yaml", "hello", "hi")
	return e, hosts
}

func TestSingleHostSoaksAfterAnApplyAndARepair(t *testing.T) {
	t.Parallel()
	e, hosts := soakingShop(t, 1)
	e.expectSoaks(hosts, "apply "+e.folder, 1)
	e.unchanged()
	e.expectOutput("api GET organizations/acme/_export", exitDone, `"10m"`)

	hosts.Report("h00", "web", "files/motd", `{"mode": "600"}`, model.Correction{})
	e.expectSoaks(hosts, "apply "+e.folder, 1)
}

func TestFailureDuringTheSoakOfAnEnvironmentStopsTheRollout(t *testing.T) {
	t.Parallel()
	e, hosts := soakingShop(t, 2)
	e.ok("apply --detach " + e.folder)
	hosts.Settle()
	hosts.SetOnline("h00", false)
	hosts.Advance(10 * time.Minute)
	hosts.Settle()
	hosts.Expect(e.newestRollout(), model.RolloutStopped, model.RolloutCounts{Failed: 1, Pending: 1})

	hosts.SetOnline("h00", true)
	e.expectSoaks(hosts, "apply "+e.folder, 2)
}

func TestTimeoutDuringASoakIsNoProblemOfTheSite(t *testing.T) {
	t.Parallel()
	e, hosts := soakingShop(t, 1)
	e.ok("apply --detach " + e.folder)
	hosts.Settle()
	e.expect("apply --timeout 1s "+e.folder, exitWaitOver, "not done after 1s")
	e.expectSiteProblem()

	// No client is left to report this failure.
	hosts.SetOnline("h00", false)
	hosts.Advance(10 * time.Minute)
	hosts.Settle()
	e.prints("status", exitDone, "stopped  Apply site shop")
}

func TestTimeoutDuringASoakDoesNotEndAFailureOfTheSite(t *testing.T) {
	t.Parallel()
	e, hosts := soakingShop(t, 1)
	hosts.Failing = []string{"h00"}
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitTasksFailed, "")

	hosts.Failing = nil
	e.ok("apply --detach " + e.folder)
	hosts.Settle()
	e.expect("apply --timeout 1s "+e.folder, exitWaitOver, "not done after 1s")
	e.expectSiteProblem("shop  failed")
}

func TestSoakRestartsOnlyTheDefaultTimeout(t *testing.T) {
	for _, isExplicit := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &session{ctx: t.Context(), cmd: &cobra.Command{}}
			s.cmd.Flags().Duration("timeout", time.Minute, "")
			s.cmd.Flags().Lookup("timeout").Changed = isExplicit
			soak := func(ctx context.Context) error {
				for i := 0; i < 100 && sleep.For(ctx, time.Second); i++ {
					s.restartTimeout()
				}

				return context.Cause(ctx)
			}

			if err := s.waitUntil(soak, func() string { return "" }); (err != nil) != isExplicit {
				t.Errorf("with --timeout passed = %t, the wait has ended with %v", isExplicit, err)
			}
		})
	}
}
