// Package version compares package versions the way their package managers do. Its functions return a negative number
// if the first version is older, zero if the versions are equal, and a positive number otherwise. They accept any
// string.
package version

import (
	"cmp"
	"strings"
)

// split returns the parts of [EPOCH:]UPSTREAM[-RELEASE].
func split(version string) (epoch, upstream, release string) {
	if digits, rest := span(version, isDigit); digits != "" && strings.HasPrefix(rest, ":") {
		epoch = digits
		version = rest[1:]
	}

	if i := strings.LastIndexByte(version, '-'); i >= 0 {
		return epoch, version[:i], version[i+1:]
	}

	return epoch, version, ""
}

// Debian compares two versions as deb-version(7) describes.
func Debian(a, b string) int {
	epochA, upstreamA, releaseA := split(a)
	epochB, upstreamB, releaseB := split(b)
	return cmp.Or(compareDigits(epochA, epochB), debianPart(upstreamA, upstreamB), debianPart(releaseA, releaseB))
}

// RPM compares two versions as rpm-version(7) describes. A missing epoch is 0.
func RPM(a, b string) int {
	epochA, upstreamA, releaseA := split(a)
	epochB, upstreamB, releaseB := split(b)
	return cmp.Or(compareDigits(epochA, epochB), rpmPart(upstreamA, upstreamB), rpmPart(releaseA, releaseB))
}

// Installed compares an installed version with a version that a user specified, by the rules of an operating system
// family. The epoch and the release are compared only if given includes them, so 1:9.2-3 equals 9.2.
func Installed(family, installed, given string) int {
	part := debianPart
	switch strings.ToLower(family) {
	case "redhat", "rhel", "fedora", "suse":
		part = rpmPart
	}

	epoch, upstream, release := split(installed)
	givenEpoch, givenUpstream, givenRelease := split(given)
	return cmp.Or(compareDigits(epoch, cmp.Or(givenEpoch, epoch)), part(upstream, givenUpstream),
		part(release, cmp.Or(givenRelease, release)))
}

// debianPart compares two upstream versions or two releases as dpkg does. Runs of digits are compared as numbers, and
// other characters by their debianRank.
func debianPart(a, b string) int {
	for a != "" || b != "" {
		if order := cmp.Compare(debianRank(a), debianRank(b)); order != 0 {
			return order
		}

		if debianRank(a) != 0 {
			a = a[1:]
			b = b[1:]
			continue
		}

		digitsA, restA := span(a, isDigit)
		digitsB, restB := span(b, isDigit)
		if order := compareDigits(digitsA, digitsB); order != 0 {
			return order
		}

		a = restA
		b = restB
	}

	return 0
}

// debianRank orders strings by their first character: a tilde, then a digit or the end, then letters, then all others.
func debianRank(text string) int {
	switch {
	case text == "" || isDigit(text[0]):
		return 0
	case text[0] == '~':
		return -1
	case isLetter(text[0]):
		return int(text[0])
	}

	return int(text[0]) + 256
}

// The kinds of segments in an RPM version, the oldest first.
const (
	tilde = iota
	end
	caret
	letters
	digits
)

// rpmPart compares as rpm-version(7) describes.
func rpmPart(a, b string) int {
	for {
		kindA, textA, restA := rpmSegment(a)
		kindB, textB, restB := rpmSegment(b)
		if kindA != kindB || kindA == end {
			return cmp.Compare(kindA, kindB)
		}

		order := strings.Compare(textA, textB)
		if kindA == digits {
			order = compareDigits(textA, textB)
		}

		if order != 0 {
			return order
		}

		a = restA
		b = restB
	}
}

// rpmSegment returns the first segment of a version. It skips separators.
func rpmSegment(version string) (kind int, text, rest string) {
	for ; version != ""; version = version[1:] {
		switch c := version[0]; {
		case c == '~':
			return tilde, "", version[1:]
		case c == '^':
			return caret, "", version[1:]
		case isDigit(c):
			text, rest = span(version, isDigit)
			return digits, text, rest
		case isLetter(c):
			text, rest = span(version, isLetter)
			return letters, text, rest
		}
	}

	return end, "", ""
}

// compareDigits compares numbers of any length.
func compareDigits(a, b string) int {
	a = strings.TrimLeft(a, "0")
	b = strings.TrimLeft(b, "0")
	return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}

// span splits a string before the first character that is not of a class.
func span(text string, class func(byte) bool) (head, rest string) {
	n := 0
	for n < len(text) && class(text[n]) {
		n++
	}

	return text[:n], text[n:]
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isLetter(c byte) bool { return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') }
