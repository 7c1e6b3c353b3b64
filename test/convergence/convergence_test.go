package convergence

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

const (
	// quickSeeds is how many seeds always run. Together, they have every kind of trouble.
	quickSeeds = 5
	longSeeds  = 100

	// One in this many histories loses its leader. It needs a cluster of its own, which is expensive.
	leaderLossPeriod = 8
)

var (
	newSeeds       = flag.Int("seeds", 0, "the number of new seeds to try in addition")
	showsHistories = flag.Bool("histories", false, "also log the histories that pass")
)

func TestMain(m *testing.M) {
	testenv.Parallel(6)
	os.Exit(m.Run())
}

// seeds returns the seeds to run. To repeat one, pass -run 'TestRandomHistoriesConverge/^SEED$'.
func seeds() (all []uint64) {
	var selected uint64
	_, pattern, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	if _, err := fmt.Sscanf(pattern, "^%d$", &selected); err == nil {
		return []uint64{selected}
	}

	for seed := range uint64(longSeeds) {
		if seed < quickSeeds || testenv.IsLong() {
			all = append(all, seed)
		}
	}

	for range *newSeeds {
		all = append(all, uint64(rand.Uint32()))
	}

	return all
}

func startCluster(t *testing.T, bin string, nodes int) *site.Site {
	cluster, err := site.StartChecked(t, site.Config{Bin: bin, Dir: t.TempDir(), Nodes: nodes})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		for _, node := range cluster.Nodes {
			if !node.Running() {
				t.Logf("%s has exited:\n%s", node.Name, node.Tail())
			}

			node.Kill()
		}
	})

	return cluster
}

func TestRandomHistoriesConverge(t *testing.T) {
	bin := testenv.Programs(t)
	shared := startCluster(t, bin, 1)
	for _, seed := range seeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			cluster := shared
			if seed%leaderLossPeriod == 0 {
				cluster = startCluster(t, bin, 3)
			}

			e := &editor{random: rand.New(rand.NewPCG(seed, 0)), config: config{}}
			e.config.set("", "hosts", hostsFor(seed))
			h := newHistory(newWorkstation(t, bin, cluster), e, fmt.Sprint("shop", seed))
			for _, s := range append(h.randomSteps(seed), step{"The final recovery", h.converge}) {
				h.notef("\n# %s", s.name)
				h.undoWithdrawn()
				s.run()
				h.settle()
				h.noteFailures()
			}

			h.expectNothingToDo()
			h.expectEqualTwins()
		})
	}
}

// hostsFor returns the hosts of a history. It takes three in one environment to see how many hosts follow a canary.
func hostsFor(seed uint64) string {
	if seed%quickSeeds < 2 {
		return "Staging/s1 Staging/s2 Staging/s3 Prod/p1"
	}

	return "Staging/s1 Staging/s2 Prod/p1 Prod/p2"
}

func (h *history) randomSteps(seed uint64) []step {
	troubles := h.troubles()
	stories := h.stories()
	first := int(seed % quickSeeds)
	steps := []step{troubles[first], troubles[first+quickSeeds]}
	for range 1 + h.random.IntN(2) {
		steps = append(steps, pick(h.editor, slices.Concat(troubles, stories)), pick(h.editor, h.routines()))
	}

	if len(h.cluster.Nodes) > 1 {
		steps = append(steps, step{"A lost leader", h.loseLeader})
	}

	h.random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })

	// A story is most likely to go as intended before anything else has happened.
	if first < len(stories) {
		return slices.Insert(steps, 0, stories[first])
	}

	return steps
}

// converge fixes all causes, and expects one apply and one promotion to succeed.
func (h *history) converge() {
	h.removeCauses()
	for _, env := range []string{staging, prod} {
		status := h.deliver(env)
		for status != 0 && (h.acceptUntriedValue() || h.refillEmptiedRole()) {
			status = h.deliver(env)
		}

		if status != 0 {
			h.t.Fatalf("all causes are fixed, but the command for %s exited with status %d", env, status)
		}
	}
}

// expectNothingToDo checks that another apply and promotion start no rollout, write no file and reload no service.
func (h *history) expectNothingToDo() {
	rollouts := len(h.rollouts())
	var times []snapshot
	for _, m := range h.machines {
		times = append(times, h.modificationTimes(m))
	}

	h.mustRun("apply", "--yes", "--detailed-exitcode")
	h.mustRun("promote", prod, "--yes")
	if all := h.rollouts(); len(all) != rollouts {
		h.t.Fatalf("nothing was left to do, but the rollout %q has started", all[0].Description)
	}

	for i, m := range h.machines {
		if text := h.modificationTimes(m).differences(times[i]); text != "" {
			h.t.Fatalf("nothing was left to do, but files on %s were written:%s", m.id, text)
		}
	}
}

// expectEqualTwins compares each host with a new one that receives only the last commit.
func (h *history) expectEqualTwins() {
	twins := h.newOrganization(h.name+"-twin", h.config.hostIDs())
	for i, m := range h.machines {
		if text := h.observe(m).differences(twins.observe(twins.machines[i])); text != "" {
			h.t.Errorf("%s differs from its twin:%s", m.id, text)
		}
	}

	h.expectOrder(h.config)
	twins.expectOrder(h.config)
}
