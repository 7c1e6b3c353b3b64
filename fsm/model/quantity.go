package model

import "strconv"

// Quantity returns a number with its noun for a message, such as "1 host" or "3 hosts". The plural must be regular.
func Quantity(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}

	return strconv.Itoa(n) + " " + noun + "s"
}
