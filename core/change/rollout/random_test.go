package rollout_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
)

// The number of consecutive seeds that make test-full runs, and the length of a sequence.
const (
	fixedSeeds     = 24
	sequenceLength = 40
)

// TestRandomSequencesKeepThePromisesOfRollouts runs random operations against the rules, and checks the promises in
// model_test.go. Unlike the one in test/revisions, it covers links, approvals, orchestrations, lost commits and
// restores. It prints a failing sequence in its shortest form. MUSTER_SEED runs one seed, and MUSTER_LONG=10m
// adds random seeds for that time. To cover a new feature, add to operations, and to the model what the feature
// promises.
func TestRandomSequencesKeepThePromisesOfRollouts(t *testing.T) {
	t.Parallel()
	if text := os.Getenv("MUSTER_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("MUSTER_SEED: %v", err)
		}

		trySeed(t, seed)
		return
	}

	// These seeds have found bugs in the rules or in the model.
	seeds := []uint64{
		201845453, 761607315, 880695630, 1071152853, 1339792667, 1605930318, 2017940565, 2965652202, 3244189987,
		3646957935, 4016155744, 4038012449, 4092640918, 4258119329,
	}

	for seed := range uint64(fixedSeeds) {
		seeds = append(seeds, seed)
	}

	for _, seed := range seeds[:testenv.Seeds(uint64(len(seeds)))] {
		trySeed(t, seed)
	}

	if length := testenv.Long(t); length > 0 {
		n := 0
		for end := time.Now().Add(length); time.Now().Before(end); n++ {
			trySeed(t, uint64(rand.Uint32()))
		}

		t.Logf("%d further sequences", n)
	}
}

func trySeed(t *testing.T, seed uint64) {
	t.Helper()
	tryMoves(t, seed, randomMoves(seed))
	tryMoves(t, seed, withLateHosts(randomMoves(seed)))
	if seed%2 == 0 {
		tryMoves(t, seed, withGates(seed, randomMoves(seed)))
	} else {
		tryMoves(t, seed, withRuns(seed, randomMoves(seed)))
	}
}

func tryMoves(t *testing.T, seed uint64, moves []move) {
	t.Helper()
	if _, err := play(t, moves); err == nil {
		return
	}

	log, err := play(t, shrink(moves, func(shorter []move) bool {
		_, err := play(t, shorter)
		return err != nil
	}))

	t.Fatalf("MUSTER_SEED=%d: %v\n%s", seed, err, strings.Join(log, "\n"))
}

// move is an operation with arguments. Each is valid in any state, so that any move can be left out of a sequence.
type move struct {
	op       *operation
	number   int // makes the value that it writes unique
	host     int
	key      string
	waves    waves
	rollout  int // counted from the newest
	broken   bool
	deferred bool // the write is planned later, as on many hosts
}

func randomMoves(seed uint64) (moves []move) {
	random := rand.New(rand.NewPCG(seed, 0))
	var weighted []*operation
	for _, op := range operations() {
		if op.always || random.IntN(3) > 0 { // with fewer kinds, a sequence gets further in each
			weighted = append(weighted, slices.Repeat([]*operation{&op}, op.weight)...)
		}
	}

	allWaves := []waves{
		{},
		{},
		{Batch: "1"},
		{Batch: "1"},
		{Batch: "50%"},
		{Batch: "2", MaxFailures: 3},
		{Batch: "2", Canary: "h02"},
	}

	for i := range sequenceLength {
		moves = append(moves, move{
			op:       weighted[random.IntN(len(weighted))],
			number:   i + 1,
			host:     random.IntN(machines),
			key:      []string{"a", "a", "b"}[random.IntN(3)],
			waves:    allWaves[random.IntN(len(allWaves))],
			rollout:  random.IntN(5) / 2,
			broken:   random.IntN(4) == 0,
			deferred: random.IntN(6) == 0,
		})
	}

	return moves
}

// withLateHosts makes all hosts but one miss the start of a sequence. The leader and that host work after each of those
// moves, so that rollouts are released without the others.
func withLateHosts(moves []move) (all []move) {
	var toggles []move
	for host := 1; host < machines; host++ {
		toggles = append(toggles, move{op: &operation{run: (*fleet).toggleAgent}, host: host})
	}

	lead := move{op: &operation{run: (*fleet).lead}}
	work := move{op: &operation{run: (*fleet).work}}
	missed := len(moves) / 3
	for _, m := range moves[:missed] {
		all = append(all, m, lead, work, lead)
	}

	return slices.Concat(toggles, all, toggles, moves[missed:2*missed])
}

// play runs moves on a new fleet, and returns what it did until a promise was broken.
func play(t *testing.T, moves []move) (log []string, err error) {
	t.Helper()
	f := newFleet(t)
	for _, m := range moves {
		if err := f.do(m); err != nil {
			return f.log, err
		}
	}

	if err := f.finish(); err != nil {
		return f.log, fmt.Errorf("at the end: %w", err)
	}

	return f.log, nil
}

// shrink leaves moves out and simplifies the others, as long as the sequence fails.
func shrink(moves []move, fails func([]move) bool) []move {
	simplifications := []func(*move){
		func(m *move) { m.deferred = false }, func(m *move) { m.broken = false }, func(m *move) { m.waves = waves{} },
	}
	for before := 0; before != len(moves); {
		before = len(moves)
		for size := len(moves); size > 0; size /= 2 {
			for i := len(moves) - size; i >= 0; i -= size {
				if shorter := slices.Concat(moves[:i], moves[i+size:]); fails(shorter) {
					moves = shorter
				}
			}
		}

		for i := range moves {
			for _, simplify := range simplifications {
				simpler := slices.Clone(moves)
				simplify(&simpler[i])
				if simpler[i] != moves[i] && fails(simpler) {
					moves = simpler
				}
			}
		}
	}

	return moves
}
