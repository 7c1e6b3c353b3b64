package sys

import (
	"slices"
	"testing"
	"time"
)

func TestDenialsAreNewEnforcedAndDistinct(t *testing.T) {
	const log = `<5>[ 9.1] audit: type=1400 audit(99.000:1): avc:  denied  { old } for  pid=1 tclass=file permissive=0
<5>[10.1] audit: type=1400 audit(100.631:2): avc:  denied  { name_bind } for  pid=8 comm="nginx" src=81 permissive=0
type=AVC msg=audit(101.000:3): avc:  denied  { name_bind } for  pid=9 comm="nginx" src=81 permissive=0
type=AVC msg=audit(102.000:4): avc:  denied  { allowed } for  pid=9 tclass=file permissive=1
type=AVC msg=audit(103.000:5): avc:  denied  { read } for  pid=9 name="a" dev="sda" ino=3 tclass=file permissive=0
`
	want := []string{`{ name_bind } for comm="nginx" src=81`, `{ read } for name="a" tclass=file`}
	if got := findDenials(log, time.Unix(100, 0)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzFindDenials(f *testing.F) {
	f.Add(`audit(101.000:3): avc:  denied  { name_bind } for  pid=9 comm="nginx" src=81 permissive=0`)
	f.Fuzz(func(t *testing.T, log string) {
		denials := findDenials(log, time.Time{})
		isTooLong := func(denial string) bool { return len(denial) > maxDenialLength }
		if len(denials) > maxDenials || slices.ContainsFunc(denials, isTooLong) {
			t.Errorf("the denials exceed their limits: %q", denials)
		}
	})
}
