package freemarker

import (
	"strings"
	"unicode"
)

// firstOrder lists the ASCII characters in their primary sort order. Spaces, control characters and "-" are missing
// because they only break ties.
const firstOrder = "_,;:!?/.`^~'\"()[]{}@$*\\&#%+<=>|0123456789abcdefghijklmnopqrstuvwxyz"

// collationKey returns a key that sorts strings in dictionary order. Strings are compared by base letters first, then
// by accents, then by case (lowercase first), and finally by the characters that were ignored so far. Each level ends
// with -1, so that a string sorts before longer strings that start with it.
func collationKey(s string) []int {
	var letters, accents, cases, ignored []int
	for _, c := range s {
		base, accent := unaccent(c)
		lower := unicode.ToLower(base)
		if lower == '-' || base <= ' ' || base == 0x7F {
			ignored = append(ignored, len(letters)+1, int(c))
			continue
		}

		weight := strings.IndexRune(firstOrder, lower)
		if weight < 0 {
			weight = len(firstOrder) + int(lower)
		}

		upper := 0
		if unicode.IsUpper(base) {
			upper = 1
		}

		letters = append(letters, weight)
		accents = append(accents, accent)
		cases = append(cases, upper)
	}

	key := append(letters, -1)
	key = append(append(key, accents...), -1)
	key = append(append(key, cases...), -1)
	return append(key, ignored...)
}

// unaccent splits an accented letter from Latin-1 or Latin Extended-A into its base letter and a weight for the accent.
// Other characters are returned unchanged, with weight 0.
func unaccent(c rune) (base rune, accent int) {
	const plain = "AAAAAA\x00CEEEEIIII\x00NOOOOO\x00\x00UUUUY\x00\x00aaaaaa\x00ceeeeiiii\x00nooooo\x00\x00uuuuy\x00y" +
		"AaAaAaCcCcCcCcDdDdEeEeEeEeEeGgGgGgGgHhHhIiIiIiIiIi\x00\x00JjKk\x00LlLlLlLlLlNnNnNn\x00\x00\x00OoOoOo\x00\x00" +
		"RrRrRrSsSsSsSsTtTtTtUuUuUuUuUuUuWwYyYZzZzZz\x00"
	if i := int(c) - 0xC0; i >= 0 && i < len(plain) && plain[i] != 0 {
		return rune(plain[i]), int(unicode.ToLower(c))
	}

	return c, 0
}
