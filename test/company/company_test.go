//go:build lab

// Package company runs examples/company for a simulated year, on Debian guests and a cluster that is installed from its
// packages. It uses Muster only as the manual and the printed messages say, and judges it from outside: by what the
// applications answer, who can log in, and what the machines have.
//
// Each run draws a seed, which orders the events and lets some overlap. To repeat a run, or to try single events:
//
//	go test -tags lab,nomsgpack -timeout 0 -v ./test/company -seed 7
//	go test -tags lab,nomsgpack -timeout 0 -v ./test/company -events crash,restore
package company

import (
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

var (
	seedFlag   = flag.Uint64("seed", 0, "the seed of the run; 0 draws a new one")
	eventsFlag = flag.String("events", "", "run only these events, in this order, separated by commas")
)

// company is everything in one run. Only the test's goroutine uses its fields.
type company struct {
	*lab
	random *rand.Rand

	nodes  []*machine
	office *machine // runs the pull timer, and has the checkouts and the administrator's login
	hosts  []*host

	staff     []*person // according to the site's checkout
	leavers   []*person
	logins    *loginWatcher
	customers *customers

	lastWebHost   int    // the number in the newest name
	lastVersion   int    // the number in the newest version of any application
	lastLibraries string // the version of the shop that has last changed its requirements

	applied      versions // of the last commit that Muster hasn't refused
	pullOffset   int      // how much of the timer's log has been read
	interruption *interruption

	event         string   // the name of the current one
	interventions []string // what a person had to do
}

// event is something that happens to the company. It has either run or runAround.
type event struct {
	name string
	run  func(*company)

	// runAround delivers a change of the seed's choice while the event happens.
	runAround func(c *company, change func())

	// isRoutine marks a change that should succeed during any other event.
	isRoutine bool
}

func allEvents() []event {
	return []event{
		{name: "release", run: (*company).releaseBothApplications, isRoutine: true},
		{name: "migration", run: (*company).releaseWithMigration, isRoutine: true},
		{name: "crash", run: (*company).releaseCrash},
		{name: "broken-build", run: (*company).releaseBrokenBuild},
		{name: "hotfix", run: (*company).releaseHotfix},
		{name: "rotation", run: (*company).rotatePassword, isRoutine: true},

		{name: "damaged-file", run: (*company).damageFiles},
		{name: "removed-application", run: (*company).removeApplication},
		{name: "lockout", run: (*company).lockOutClients},

		{name: "joiner", run: (*company).addPerson, isRoutine: true},
		{name: "leaver", run: (*company).removePersonWithBadRelease},
		{name: "emergency-edit", run: (*company).editByHand},

		{name: "added-host", runAround: (*company).addWebHost},
		{name: "retired-host", runAround: (*company).retireWebHost},
		{name: "rebuilt-host", runAround: (*company).rebuildWebHost},
		{name: "offline-host", runAround: (*company).missReleases},
		{name: "power-loss", run: (*company).losePower},
		{name: "full-disk", run: (*company).fillDisk},
		{name: "mirror-outage", run: (*company).loseMirror},
		{name: "patching", run: (*company).patch},

		{name: "dead-leader", runAround: (*company).killLeader},
		{name: "replaced-node", runAround: (*company).replaceNode},
		{name: "upgrade", runAround: (*company).upgrade},
		{name: "restore", runAround: (*company).restore},
	}
}

func TestCompanyRunsForAYear(t *testing.T) {
	guest.Require(t)
	if *seedFlag == 0 && *eventsFlag == "" {
		testenv.RequireLong(t)
	}

	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64()
	}

	t.Logf("The seed is %d.", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	year := planYear(t, random)

	c := &company{lab: startLab(t), random: random}
	t.Cleanup(func() { t.Logf("The seed was %d. A person had to:\n%s", seed, strings.Join(c.interventions, "\n")) })
	defer c.reportFailure()

	c.found()
	for _, e := range year {
		c.event = e.name
		c.logf("=== %s", e.name)
		e.run(c)
		c.checkCustomers()
		if t.Failed() {
			return
		}
	}

	c.logf("=== the end of the year")
	c.checkNewHostEqualsOldOnes()
	c.waitUntilBalanced()
	c.checkMonitoring()
	c.checkPlanIsEmpty()
	c.checkBackups()
	c.checkCustomers()
	c.checkNodes()
	c.logf("%s", c.customers)
}

// planYear returns the events of the flag -events, or else all events in a random order. Each has a run function.
func planYear(t *testing.T, random *rand.Rand) []event {
	all := allEvents()
	routine := slices.DeleteFunc(slices.Clone(all), func(e event) bool { return !e.isRoutine })
	random.Shuffle(len(routine), func(i, j int) { routine[i], routine[j] = routine[j], routine[i] })

	var year []event
	if *eventsFlag == "" {
		// The routine changes happen during the other events.
		year = slices.DeleteFunc(all, func(e event) bool { return e.isRoutine })
		random.Shuffle(len(year), func(i, j int) { year[i], year[j] = year[j], year[i] })
	} else {
		for name := range strings.SplitSeq(*eventsFlag, ",") {
			i := slices.IndexFunc(all, func(e event) bool { return e.name == name })
			if i < 0 {
				t.Fatalf("there is no event %q: allEvents lists them", name)
			}

			year = append(year, all[i])
		}
	}

	overlaps := 0
	for i, e := range year {
		if e.runAround == nil {
			continue
		}

		change := routine[overlaps%len(routine)]
		overlaps++
		year[i].name += " with " + change.name
		year[i].run = func(c *company) { e.runAround(c, func() { change.run(c) }) }
	}

	return year
}

// found installs the cluster, and builds the company from empty hosts with one apply and one promotion.
func (c *company) found() {
	c.logins = c.startLoginWatcher()
	c.publishKernel("1")
	c.installCluster()
	c.preparePipeline()

	stage := c.enroll("stage1", staging, tierAll)
	balancer := c.enroll("ops1", prod, tierOperations)
	c.enroll("db1", prod, tierDB)
	c.enrollWebHost()
	c.enrollWebHost()
	for _, application := range []string{shop, wiki} {
		c.ca.Resolve(c.t, domain(application, staging), stage.Address)
		c.ca.Resolve(c.t, domain(application, prod), balancer.Address)
	}

	// Two of them leave during the year.
	for range 3 {
		c.hire()
	}

	c.publish(release{hasNewLibraries: true})
	c.push("Found the company")
	c.office.sh("systemctl daemon-reload; systemctl enable --now muster-pull@company.timer")
	c.expect(c.pull(), succeeded)
	c.expect(c.promote(), succeeded)

	c.customers = c.startCustomers(balancer)
	c.checkCustomers()
}

// intervene records that the current event has needed a person.
func (c *company) intervene(action string) {
	c.interventions = append(c.interventions, c.event+": "+action)
}

// reportFailure logs what an administrator would look at first, if the test has failed.
func (c *company) reportFailure() {
	if !c.t.Failed() || len(c.hosts) == 0 {
		return
	}

	// The output has any errors.
	out, _ := c.office.try("set +e; muster status; muster host list; muster rollout list --limit 8")
	c.logf("%s", out)
}
