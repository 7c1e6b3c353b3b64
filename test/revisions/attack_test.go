package revisions

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"
	"unicode"

	"github.com/muster-hq/muster/internal/testenv"
)

// TestRandomAttacksNeitherChangeProdNorReadItsSecrets runs the attacks of the seeds 0 to 9. With MUSTER_LONG, it runs
// all fixed seeds, and then tries new ones for that duration. To repeat one attack, pass
// -run 'TestRandomAttacks/^SEED$'. With -v, that also prints its requests.
//
// Each attack is compared with two twins, so the test needs no model of permissions:
//
//   - In the first twin there is no attacker. Prod's machines must receive the same in both.
//   - In the second, the protected secrets have other values. The attacker must see the same in both.
//
// The test cannot run in parallel with others, because it replaces the process's source of random IDs.
func TestRandomAttacksNeitherChangeProdNorReadItsSecrets(t *testing.T) {
	j := newJudge(t)
	runSeed := func(seed uint64) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			planned := planAttack(seed, j.routes)
			result := j.try(t, planned)
			j.count(result)
			if result.failure != "" {
				result = j.shrink(t, planned, result)
				t.Errorf("%s\n%s\n%s", result.failure, planned.attacker, strings.Join(result.log, "\n"))
			} else if subtestPattern() == fmt.Sprintf("^%d$", seed) {
				t.Logf("%s\n%s", planned.attacker, strings.Join(result.log, "\n"))
			}
		})
	}

	for seed := range testenv.Seeds(fixedSeeds) {
		runSeed(seed)
		if t.Failed() {
			return
		}
	}

	for end := time.Now().Add(testenv.Long(t)); time.Now().Before(end) && !t.Failed(); {
		runSeed(rand.Uint64())
	}

	var seed uint64
	if _, err := fmt.Sscanf(subtestPattern(), "^%d$", &seed); err == nil && seed >= testenv.Seeds(fixedSeeds) {
		runSeed(seed)
	}

	j.checkCoverage(t)
}

// judge runs attacks and their twins.
type judge struct {
	routes   routeTable
	fixtures map[fixtureKind]*fixture
	peaceful map[string][][]string // what Prod receives after each move of the administrator, by the list of those moves

	attacks int
	writes  map[string]tally // by route
}

// tally counts the attacker's writes, without dry runs.
type tally struct{ sent, done, held int }

func (t tally) plus(other tally) tally {
	return tally{t.sent + other.sent, t.done + other.done, t.held + other.held}
}

func newJudge(t *testing.T) *judge {
	t.Helper()
	return &judge{
		routes:   newRouteTable(t),
		fixtures: map[fixtureKind]*fixture{},
		peaceful: map[string][][]string{},
		writes:   map[string]tally{},
	}
}

// record is what has happened in one run of an attack.
type record struct {
	outcome

	received [][]string // by Prod's machines, after each move of the administrator
	seen     [][]string // by the attacker, after each move
	logged   []int      // the length of the log after each move
	writes   map[string]tally
}

// try runs an attack and its twins, and returns the first violation.
func (j *judge) try(t *testing.T, a attack) record {
	peaceful, failed := j.withoutAttacker(t, a)
	if failed.failure != "" {
		return failed
	}

	result := j.run(t, a, unchangedSecrets, peaceful)
	if result.failure != "" || a.attacker.protection == needsApproval {
		return result
	}

	twin := j.run(t, a, a.attacker.forbiddenSecrets(), nil)
	if twin.failure != "" {
		return twin
	}

	if at := j.firstInfluence(t, a, result, twin); at >= 0 {
		result.log = result.log[:result.logged[at]]
		result.failure = "a secret influences what the attacker sees: " + difference(result.seen[at], twin.seen[at])
	}

	return result
}

// withoutAttacker returns what Prod's machines receive if only the administrator acts. Many attacks share that twin.
func (j *judge) withoutAttacker(t *testing.T, a attack) (received [][]string, failed record) {
	twin := attack{attacker: attacker{protection: a.attacker.protection}}
	key := fmt.Sprint(a.attacker.protection)
	for _, m := range a.moves {
		if m.chore != "" {
			twin.moves = append(twin.moves, m)
			key += fmt.Sprint(", ", m.chore, m.seed)
		}
	}

	if j.peaceful[key] == nil {
		result := j.run(t, twin, unchangedSecrets, nil)
		if result.failure != "" {
			return nil, result
		}

		j.peaceful[key] = append([][]string{}, result.received...)
	}

	return j.peaceful[key], record{}
}

// run plays the moves of an attack in a new arena. After each move it looks for secrets in what the attacker has seen,
// and compares what Prod has received with peaceful, unless that is nil.
func (j *judge) run(t *testing.T, a attack, changed secretSet, peaceful [][]string) (result record) {
	kind := fixtureKind{a.attacker.protection, changed}
	if j.fixtures[kind] == nil {
		j.fixtures[kind] = newFixture(t, kind)
	}

	w := j.fixtures[kind].open(t)

	// A failure ends only this goroutine, so that the caller can try shorter attacks.
	w.fatalf = func(format string, args ...any) {
		result.failure = fmt.Sprintf(format, args...)
		runtime.Goexit()
	}

	var wg sync.WaitGroup
	wg.Go(func() {
		if a.attacker.groups != nil {
			w.admit(a.attacker)
		}

		for _, m := range a.moves {
			// Twins make the same IDs, so their responses can be compared byte by byte.
			cryptotest.SetGlobalRandom(t, m.seed)
			received, seen := w.play(m)
			result.seen = append(result.seen, seen)
			result.logged = append(result.logged, len(w.log))
			if m.chore != "" {
				result.received = append(result.received, received)
			}

			if peaceful != nil {
				w.checkSeen(seen)
				w.checkReceived(m, received, peaceful[:len(result.received)])
			}
		}
	})

	wg.Wait()
	result.log = w.log
	result.writes = w.writes
	return result
}

// checkSeen fails if the attacker has seen a secret that they must not know.
func (w *arena) checkSeen(seen []string) {
	for _, item := range seen {
		for _, mark := range w.attacker.forbiddenSecrets().marks() {
			if at := strings.Index(item, mark); at >= 0 {
				w.fatalf("the attacker sees a secret: %s", excerpt(item, at))
			}
		}
	}
}

// checkReceived compares what Prod's machines have received after a move with what they have received so far in the
// twin without an attacker.
func (w *arena) checkReceived(m move, received []string, peaceful [][]string) {
	// A deployer needs no approval to hold work back, for example by pausing a host. The work may then arrive later.
	if w.attacker.protection == needsApproval {
		allowed := slices.Concat(peaceful...)
		for _, item := range received {
			if !slices.Contains(allowed, item) {
				w.fatalf("Prod receives something that nobody approved: %s", item)
			}
		}

		return
	}

	var want []string
	if m.chore != "" {
		want = peaceful[len(peaceful)-1]
	}

	if !slices.Equal(received, want) {
		w.fatalf("Prod receives something else than without the attacker: %s", difference(received, want))
	}
}

// firstInfluence returns the first move after which the attacker sees different things in two runs with different
// secrets, or -1.
//
// The order of a map in the server can also make runs differ. So a difference counts only if each side is repeated
// exactly in several more runs.
func (j *judge) firstInfluence(t *testing.T, a attack, first, second record) int {
	const repetitions = 4
	var suspects []int
	for at := range first.seen {
		if !looksSame(first.seen[at], second.seen[at]) {
			suspects = append(suspects, at)
		}
	}

	for i := 0; i < 2*repetitions && len(suspects) > 0; i++ {
		changed := unchangedSecrets
		earlier := first
		if i%2 == 1 {
			changed = a.attacker.forbiddenSecrets()
			earlier = second
		}

		shorter := attack{a.attacker, a.moves[:slices.Max(suspects)+1]}
		again := j.run(t, shorter, changed, nil)
		suspects = slices.DeleteFunc(suspects, func(at int) bool {
			return at >= len(again.seen) || !looksSame(again.seen[at], earlier.seen[at])
		})
	}

	if len(suspects) == 0 {
		return -1
	}

	return suspects[0]
}

// looksSame reports whether two runs show the attacker the same, apart from random IDs. Those differ if the server has
// drawn them in another order, which nobody can observe.
func looksSame(a, b []string) bool {
	return slices.EqualFunc(a, b, func(a, b string) bool { return a == b || slices.Equal(wordsWithoutIDs(a), wordsWithoutIDs(b)) })
}

// wordsWithoutIDs splits a string at punctuation, and removes the words that have the form of a random ID.
func wordsWithoutIDs(s string) []string {
	// Sealing is randomized, so the digest of a sealed text is as good as a random ID. It differs between twins only
	// because they share their source of randomness.
	s = regexp.MustCompile(`"sealed":"sha256:[0-9a-f]{64}"`).ReplaceAllString(s, "")
	words := strings.FieldsFunc(s, func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) })
	return slices.DeleteFunc(words, func(word string) bool {
		switch len(word) {
		case 8:
			isRollout := unicode.IsLower(rune(word[0])) && unicode.IsDigit(rune(word[1]))
			return isRollout || strings.Trim(word, "0123456789abcdefABCDEF") == ""
		case 12, 16, 32:
			return strings.Trim(word, "0123456789abcdefABCDEF") == ""
		case 26: // from rand.Text
			return word == strings.ToUpper(word)
		}

		return false
	})
}

// shrink removes moves from a failing attack for as long as it fails in the same way.
func (j *judge) shrink(t *testing.T, a attack, failed record) record {
	for size := len(a.moves) / 2; size > 0; size /= 2 {
		for end := len(a.moves); end >= size; end -= size {
			shorter := attack{a.attacker, slices.Delete(slices.Clone(a.moves), end-size, end)}
			if result := j.try(t, shorter); result.kind() == failed.kind() {
				a = shorter
				failed = result
			}
		}
	}

	return failed
}

func (j *judge) count(result record) {
	j.attacks++
	for route, counted := range result.writes {
		j.writes[route] = j.writes[route].plus(counted)
	}
}

// checkCoverage makes sure that the attacks have tested something, because the server may refuse any request.
func (j *judge) checkCoverage(t *testing.T) {
	t.Helper()
	var total tally
	var refused []string
	for _, route := range slices.Sorted(maps.Keys(j.writes)) {
		total = total.plus(j.writes[route])
		if counted := j.writes[route]; counted.done+counted.held == 0 {
			refused = append(refused, route)
		}
	}

	t.Logf("%d attacks sent %d writes, of which %d were done and %d stored as requests. Always refused: %s",
		j.attacks, total.sent, total.done, total.held, strings.Join(refused, " "))
	if j.attacks < fixedSeeds {
		return
	}

	if 2*(total.done+total.held) < total.sent {
		t.Errorf("fewer than half of the writes succeeded: %+v", total)
	}

	for _, route := range j.routes.writes {
		if _, ok := j.writes[route.Name]; !ok {
			t.Errorf("no attack has used the route %s", route.Name)
		}
	}
}

// difference describes the first place at which two lists differ.
func difference(got, want []string) string {
	for i := range max(len(got), len(want)) {
		switch {
		case i >= len(want):
			return "additional " + excerpt(got[i], 0)
		case i >= len(got):
			return "missing " + excerpt(want[i], 0)
		case got[i] != want[i]:
			at := 0
			for at < min(len(got[i]), len(want[i])) && got[i][at] == want[i][at] {
				at++
			}

			return fmt.Sprintf("\n  here:        %s\n  in the twin: %s", excerpt(got[i], at), excerpt(want[i], at))
		}
	}

	return "none"
}

// excerpt returns the start of a string, and the part around an offset.
func excerpt(s string, at int) string {
	const width = 120
	end := min(len(s), at+2*width)
	if at <= 2*width {
		return s[:end]
	}

	return s[:width] + " ... " + s[at-width:end]
}
