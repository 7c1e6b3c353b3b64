package resourcetype

import "testing"

func TestSudoersCannotReachIntoTheRestOfThePolicy(t *testing.T) {
	for content, valid := range map[string]bool{
		"app ALL=/bin/ls \\\n":                          false,
		"app ALL=/bin/ls \\ ":                           false,
		"root ALL=ALL\n\n@includedir /etc/sudoers.d/\n": false,
		`#include "/etc/sudoers"`:                       false,
		"app ALL=/bin/ls, \\\n /bin/df\n":               true,
		"@include /etc/sudoers.local\n":                 true,
		"# needs @includedir /etc/sudoers.d\n":          true,
	} {
		if err := (&Sudoers{Content: content}).Validate("x"); (err == nil) != valid {
			t.Errorf("%q: %v", content, err)
		}
	}
}
