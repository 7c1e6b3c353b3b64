package patch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode"
)

func FuzzParse(f *testing.F) {
	f.Add(`[{"name":"libc6:i386","before":"1:2.0~rc1","after":"1:2.0-1+b1"}]`)
	f.Add(`[{"name":"--force","before":"1","after":"2"}]`)
	f.Add(`{"error":"x","packages":[{"name":"a","installed":"1","offered":"2","held":"hold"}],"seconds":900}`)
	f.Add("a 1 -> 2\nb -> 3\n" + RebootPending + "x -> y\n")
	f.Add(`[{"name":"a","before":"1","after":"1","successor":"b"},{"name":"c","before":"1","after":"1","note":"repair"}]`)
	f.Add(`{"except":"a,b*","open":["a"]}`)
	f.Fuzz(func(t *testing.T, text string) {
		all, _ := ParseUpgrades([]byte(text))
		for _, u := range append(ParseOutput(text), all...) {
			if u.Name[0] == '-' || strings.ContainsAny(u.Name+u.Before+u.After+u.Successor, " \n/=*?$") {
				t.Errorf("accepted %+v", u)
			}
		}

		if again := ParseOutput(Format(all)); !slices.Equal(again, all) {
			t.Errorf("%v became %v", all, again)
		}

		if u, err := ParseUpdates([]byte(text)); err == nil && u.Refreshed.IsZero() && u.Error == "" {
			t.Error("a document without a refresh counts as current")
		}

		_, _ = ParseVerify([]byte(text))
		if r, err := ParseRestart([]byte(text)); err == nil && r.Except == "" && r.Excludes("a.service") {
			t.Errorf("%+v excludes a service", r)
		}

		if r, err := ParseReboot([]byte(text)); err == nil && (r.Timeout() < MinTimeout || r.Timeout() > MaxTimeout) {
			t.Errorf("accepted %+v", r)
		}
	})
}

func FuzzParseSources(f *testing.F) {
	f.Add(`{"packages": [{"name": "libc6", "version": "2.36-9", "source": "glibc"}], "kernel": {"release": "6.1"}}`)
	f.Add(`{"oldCode": [{"package": {"name": "a"}, "units": ["\u001b[2J"]}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		doc, err := ParseSources([]byte(text))
		if shown := fmt.Sprint(doc, doc.Kernel); err == nil && strings.ContainsFunc(shown, unicode.IsControl) {
			t.Errorf("%q was accepted", shown)
		}
	})
}
