package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/rules/orchestrate"
)

// A plan id is a list of numbers below planPrime, each written with four digits of base 32:
//
//   - one is a hash of the request,
//   - three are a hash of the request and all hosts, and decide whether the plan still holds,
//   - the others are checksums of a Reed-Solomon code over the hosts. They locate the hosts that differ, so no node has
//     to store a plan.
const (
	planPrime    = 1<<20 - 3
	planDigits   = 4
	planHashes   = 4
	minChecksums = 3
	maxChecksums = 17 // they locate 8 differences in a plan of any size, and all in a plan of up to 16 hosts
)

// planID is a parsed plan id.
type planID []uint64

// parsePlanID parses a plan id, and returns false if text is not one.
func parsePlanID(text string) (id planID, ok bool) {
	if n := len(text) / planDigits; len(text)%planDigits != 0 ||
		n < planHashes+minChecksums || n > planHashes+maxChecksums {
		return nil, false
	}

	for digits := range slices.Chunk([]byte(text), planDigits) {
		n, err := strconv.ParseUint(string(digits), 32, 64)
		if err != nil || n >= planPrime {
			return nil, false
		}

		id = append(id, n)
	}

	return id, true
}

// String returns the id as users see it.
func (id planID) String() string {
	var b strings.Builder
	for _, n := range id {
		fmt.Fprintf(&b, "%0*s", planDigits, strconv.FormatUint(n, 32))
	}

	return b.String()
}

// planKey is the secret key for the plan ids of one request. Each request has its own, so comparing the ids of two
// requests cannot confirm a guess at a secret value.
type planKey []byte

// keyedHash returns the HMAC of a list of strings.
func keyedHash(key []byte, texts ...string) []byte {
	mac := hmac.New(sha256.New, key)
	for _, s := range texts {
		fmt.Fprintf(mac, "%d:%s", len(s), s)
	}

	return mac.Sum(nil)
}

// number hashes strings to a number that is below planPrime and not 0.
func (k planKey) number(texts ...string) uint64 {
	return binary.BigEndian.Uint64(keyedHash(k, texts...))%(planPrime-1) + 1
}

// id returns the id of the request's plan for hosts.
func (k planKey) id(hosts orchestrate.Digests) planID {
	var all []string
	for _, host := range slices.Sorted(maps.Keys(hosts)) {
		all = append(all, host, hosts[host])
	}

	id := planID{k.number("request")}
	sum := string(keyedHash(k, all...))
	for i := 1; i < planHashes; i++ {
		id = append(id, k.number("plan", strconv.Itoa(i), sum))
	}

	return append(id, k.checksums(hosts, min(minChecksums+2*len(hosts), maxChecksums))...)
}

// position returns the place of a host in the code.
func (k planKey) position(host string) uint64 { return k.number("host", host) }

// checksums returns, for each j below n, the sum over all hosts of digest × position^j.
func (k planKey) checksums(hosts orchestrate.Digests, n int) []uint64 {
	sums := make([]uint64, n)
	for host, digest := range hosts {
		x := k.position(host)
		term := k.number("digest", host, digest)
		for j := range sums {
			sums[j] = (sums[j] + term) % planPrime
			term = term * x % planPrime
		}
	}

	return sums
}

// differences finds the hosts whose plan differs between an earlier plan id and the current digests in hosts. others
// lists hosts that may have been only in the earlier plan. count is the number of differences, which can exceed
// len(found) if a host is in neither list. It is 0 if there are too many differences to locate.
//
// Subtracting the earlier checksums from the current ones cancels every unchanged host. What remains is decoded like
// the syndromes of a Reed-Solomon code.
func (k planKey) differences(earlier planID, hosts orchestrate.Digests, others []string) (found []string, count int) {
	sums := k.checksums(hosts, len(earlier)-planHashes) // only the hosts that differ remain in them
	for j := range sums {
		sums[j] = (sums[j] + planPrime - earlier[planHashes+j]) % planPrime
	}

	// If fewer than half as many hosts differ as there are checksums, they are the roots of the locator polynomial.
	all := slices.Sorted(maps.Keys(hosts))
	if locator := locatorOf(sums); 2*(len(locator)-1) < len(sums) {
		taken := map[uint64]bool{}
		for _, host := range slices.Concat(all, others) {
			if x := k.position(host); !taken[x] && isRoot(locator, x) {
				found = append(found, host)
				taken[x] = true
			}
		}

		return found, len(locator) - 1
	}

	// A small plan has more checksums than hosts. Then a host differs if the other hosts cannot explain the remainder.
	if !k.explain(sums, all) {
		return nil, 0
	}

	for i, host := range all {
		if !k.explain(sums, slices.Concat(all[:i], all[i+1:])) {
			found = append(found, host)
		}
	}

	return found, len(found)
}

// explain reports whether checksums provably contain no hosts other than these. It eliminates the hosts one by one,
// each of which uses up one checksum, and tests whether the rest is zero.
func (k planKey) explain(sums []uint64, hosts []string) bool {
	if len(hosts) >= len(sums) {
		return false
	}

	sums = slices.Clone(sums)
	for _, host := range hosts {
		x := k.position(host)
		for j := range len(sums) - 1 {
			sums[j] = (sums[j+1] + (planPrime-x)*sums[j]) % planPrime
		}

		sums = sums[:len(sums)-1]
	}

	return slices.Max(sums) == 0
}

// locatorOf returns the error locator polynomial of checksums, highest power first. Its roots are the positions of the
// hosts that contribute to the checksums, provided that there are fewer than half as many such hosts as checksums.
//
// This is the Berlekamp-Massey algorithm modulo planPrime, in the variant without divisions. It finds the shortest
// linear recurrence that generates sums. miss is the discrepancy between the recurrence so far and the next sum, and
// previous is the polynomial from before the degree last grew.
func locatorOf(sums []uint64) []uint64 {
	locator := make([]uint64, len(sums)+1)
	previous := make([]uint64, len(sums)+1)
	locator[0] = 1
	previous[0] = 1
	degree := 0
	shift := 1
	previousMiss := uint64(1)
	for n := range sums {
		// Compute how far the current recurrence is from predicting sums[n].
		var miss uint64
		for i := range degree + 1 {
			miss = (miss + locator[i]*sums[n-i]) % planPrime
		}

		// Cancel the discrepancy with a shifted multiple of the previous polynomial.
		before := slices.Clone(locator)
		for i := range locator {
			locator[i] = locator[i] * previousMiss % planPrime
			if i >= shift {
				locator[i] = (locator[i] + (planPrime-miss)*previous[i-shift]) % planPrime
			}
		}

		shift++

		// No recurrence of the current degree fits the sums so far, so the degree grows.
		if miss != 0 && 2*degree <= n {
			degree = n + 1 - degree
			shift = 1
			previous = before
			previousMiss = miss
		}
	}

	return locator[:degree+1]
}

func isRoot(polynomial []uint64, x uint64) bool {
	var value uint64
	for _, coefficient := range polynomial {
		value = (value*x + coefficient) % planPrime
	}

	return value == 0
}
