package revisions

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
)

const fixedSeeds = 200

// sequenceLength returns the number of operations for a seed, not counting the steps of the leader and the agents.
func sequenceLength(seed uint64) int {
	if seed < fixedSeeds {
		return 12 + 6*int(seed%2) // a promotion needs a few revisions before it
	}

	return 10 + int(seed%21)
}

var newSeeds = flag.Int("seeds", 0, "the number of new seeds that each randomized test tries in addition")

// forEachSeed runs a subtest for the seeds 0 to 9. With MUSTER_LONG, it runs all fixed seeds, and then tries new ones
// for that duration. To repeat one seed, pass -run 'TestRandomSequences/^SEED$'.
func forEachSeed(t *testing.T, test func(t *testing.T, seed uint64)) {
	t.Helper()
	run := func(seed uint64) { t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, seed) }) }
	for seed := uint64(0); seed < testenv.Seeds(fixedSeeds) && !t.Failed(); seed++ {
		run(seed)
	}

	for range *newSeeds {
		run(rand.Uint64())
	}

	for end := time.Now().Add(testenv.Long(t)); time.Now().Before(end) && !t.Failed(); {
		run(rand.Uint64())
	}

	var seed uint64
	if _, err := fmt.Sscanf(subtestPattern(), "^%d$", &seed); err == nil && seed >= testenv.Seeds(fixedSeeds) {
		run(seed)
	}
}

func TestRandomSequencesKeepTheInvariants(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	ran := 0
	s := newServer(t)
	forEachSeed(t, func(t *testing.T, seed uint64) {
		ran++
		sequence := generate(seed, sequenceLength(seed))
		if result := s.play(t, sequence, seen); result.failure != "" {
			result = s.shrink(t, sequence, result)
			t.Errorf("%s\n%s", result.failure, strings.Join(result.log, "\n"))
		}
	})

	// The server may refuse any request, so make sure that the sequences have tested something.
	t.Logf("%d sequences: %v", ran, seen)
	for _, event := range []string{
		"turn", "release", "join", "stop", "pause", "resume", "cancel", "retry", "revert", "action", "repair",
		"write of setting", "write of app", "write of role", "write of label", "write of install", "write of 3 rows",
		"late host held", "continuation", "in sync", "reference", "turn of a repair",
		"ordered turn", "unlisting", "ordered installation", "migration", "skipped migration",
		"promotion", "partial promotion", "hotfix", "protected hotfix", "direct write", "return", "move",
		"order after a rollback", "order after a failed removal", "order after a skipped service", "spared host",
	} {
		if ran >= fixedSeeds && seen[event] < 10 {
			t.Errorf("the event %q happened only %d times", event, seen[event])
		}
	}
}

// These seeds lead to situations that few others do. A change of the generator makes them mean something else.
func TestRareSequencesKeepTheInvariants(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for name, seed := range map[string]uint64{
		"a spared host stands in for a canary that is held back":    151684285466274874,
		"a load balancer waits for a stopped rollout":               5960671833569263970,
		"a host fails without an application that it gets later":    14644359049266315318,
		"an action reaches a host that already has a failed value":  13339274161888026293,
		"a health check fails only after a later order":             4477787657270898046,
		"the stand-in for a canary turns out to have nothing to do": 3772144368525142906,
		"a turn fails because it has nothing to plan":               11788139220367423408,
		"only a combination of values is untried":                   9924632690789432608,
		"a failed reference resolves to another value":              1122856749112420536,
		"one rollout restores what another one takes away again":    2636325065589940588,
		"a correction replaces a revert that was never sent":        14065561232014018810,
		"a failed host waits for a stopped return":                  1130741479639357734,
		"a failed host waits for a stopped release":                 5480924899447778040,
		"a service misses its stop after a rollback":                7604641716844701143,
		"an edit is repeated while its revert is open":              14353499004851454634,
		"a retried rollout removes what another one withholds":      10830238808447152425,
		"only a future host would repeat a failed combination":      5466355855065685161,
		"a host fails with a new list, and then loses its reader":   7397845484230376885,
		"a turn removes what another rollout assigns":               14287897667168639953,
		"a replaced canary gets the application later":              14337814852481337160,
		"a correction meets a removal that waits for a return":      15715017032601805535,
		"a new reader would get a list that has failed":             1254383051968440528,
		"a barred host's change belongs to another rollout":         1557304824805483025,
		"a release stops for drift, and continues after its repair": 51640764011534676,
		"a correction is queued while its release is rolled back":   9698380874573682123,
		"a failed host has no turn in the first of two corrections": 57687822876278148,
		"a spared host has failed a revision that was canceled":     7638849847229248080,
		"a failed host recovers in another environment":             7213775511825241553,
		"a reader enters its own list before its turn":              14677049033010175279,
		"a turn undoes the removal that another rollout bars":       17580811814041011982,
		"a failed host recovers after its retry was skipped":        7806311954916383343,
		"a queued reapply has earlier values and a due removal":     8263911245976461723,
		"a host keeps a revision that joined a canceled promotion":  14122932916813516697,
		"a site changes a hand-made setting, and later deletes it":  1600534379187931498,
		"a revert takes back a label whose change was never sent":   15319741699741976979,
		"a held action precedes a removal that awaits its return":   3542960894811048708,
		"a health check fails because of an earlier failed removal": 4790490119689553494,
		"an edit is queued behind the retry of a drift repair":      3163370289750385123,
		"a host fails after a cancel has rewritten its application": 16157485675442115204,
		"a reapply is queued behind a removal that an edit undoes":  3794685613581064899,
	} {
		if result := s.play(t, generate(seed, sequenceLength(seed)), map[string]int{}); result.failure != "" {
			t.Errorf("%s: %s\n%s", name, result.failure, strings.Join(result.log, "\n"))
		}
	}
}

func TestExemptionsQuoteTheDocumentation(t *testing.T) {
	words := func(pattern string) string {
		var all []string
		paths, _ := filepath.Glob(pattern) // the patterns are valid
		for _, path := range paths {
			content, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}

			all = append(all, strings.Fields(string(content))...)
		}

		return strings.ReplaceAll(strings.Join(all, " "), " // ", " ")
	}

	docs := words("../../docs/reference/*.md")
	files, _ := filepath.Glob("../*/*_test.go") // the pattern is valid
	sawQuote := false
	for _, file := range files {
		for _, quote := range regexp.MustCompile(`Docs:\s"(.*?)"`).FindAllStringSubmatch(words(file), -1) {
			sawQuote = true
			if !strings.Contains(docs, quote[1]) {
				t.Errorf("%s quotes %q, which is no longer in docs/reference. If you reworded that "+
					"sentence, update the quote. If the behavior changed, update the exemption below it too.", file, quote[1])
			}
		}
	}

	if !sawQuote {
		t.Error("found no quotes")
	}
}

// subtestPattern returns the part of the flag -run that selects subtests.
func subtestPattern() string {
	_, pattern, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	return pattern
}

// outcome is the result of a sequence.
type outcome struct {
	failure string   // "" if it kept the invariants
	log     []string // the operations up to the failure
}

// kind returns the start of the failure, such as "invariant 4".
func (o outcome) kind() string {
	kind, _, _ := strings.Cut(o.failure, ":")
	return kind
}

// play runs a sequence on a new cluster, and counts the events in seen.
func (s *server) play(t *testing.T, sequence []operation, seen map[string]int) (result outcome) {
	o := newOracle(s.newCluster(t), seen)

	// A failure ends only this goroutine, so that the caller can try shorter sequences.
	o.fatalf = func(format string, args ...any) {
		result.failure = fmt.Sprintf(format, args...)
		runtime.Goexit()
	}

	var wg sync.WaitGroup
	wg.Go(func() {
		for _, op := range sequence {
			o.log = append(o.log, "  "+op.text)
			op.run(o)
			o.observe()
			if o.isStaged {
				o.rememberMoment()
			}
		}

		o.log = append(o.log, "  remove all obstacles")
		o.finish()
	})

	wg.Wait()
	result.log = o.log
	return result
}

// shrink removes operations from a failing sequence for as long as it fails in the same way.
func (s *server) shrink(t *testing.T, sequence []operation, failed outcome) outcome {
	for size := len(sequence) / 2; size > 0; {
		before := len(sequence)
		for end := len(sequence); end >= size; end -= size {
			shorter := slices.Delete(slices.Clone(sequence), end-size, end)
			if result := s.play(t, shorter, map[string]int{}); result.kind() == failed.kind() {
				sequence = shorter
				failed = result
			}
		}

		if size > 1 || len(sequence) == before {
			size /= 2
		}
	}

	return failed
}

// newOracle returns the oracle of a new cluster, whose four hosts have the initial state.
func newOracle(c *cluster, seen map[string]int) *oracle {
	o := &oracle{
		cluster:     c,
		selections:  map[string]*selection{},
		pausedHosts: map[string]bool{},
		moved:       map[string]bool{},
		judged:      map[string]bool{},
		uncertain:   map[string]map[string]bool{},
		actions:     map[string]bool{},
		installing:  map[string]bool{},
		sent:        map[string]map[string]string{},
		queuedWith:  map[string][]map[string]string{},
		inputs:      map[*machine]inputs{},
		started:     map[int]string{},
		numbered:    map[int]*revision{},
		seen:        seen,
	}

	initial := initialState()
	requests := []request{o.requestFor(hostList(), initial[hostList()])}
	for _, app := range appNames() {
		requests = append(requests, createApplication(applicationFor(app, "")))
		requests = append(requests, setTemplate(app, templateWithItems(app, initial[row{appRow, "", app}])))
	}

	requests = append(requests, request{"POST", org + "/applications/web/files/unit/content", upload(unitTemplate)})
	for _, role := range roleNames() {
		selector, apps := parseRole(initial[row{roleRow, "", role}])
		requests = append(requests, createRole(role, selector, apps...))
	}

	o.start(site(requests...))
	o.addRevision(initial).isReleased = true
	o.addHost("Prod", "p1", "a")
	o.addHost("Prod", "p2", "a")
	o.addHost("Prod", "p3", "b")
	o.addHost("Staging", "s1", "a")
	o.afterStep = o.observe
	o.afterAgent = o.observeOrders
	o.settle()
	return o
}
