package updates

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/agent/sys"
)

// fakeSystemd returns the properties of a unit, on one line.
type fakeSystemd func(name string) string

func (f fakeSystemd) Run(_ context.Context, c sys.Command) (r sys.Result, err error) {
	for _, name := range c.Argv[slices.Index(c.Argv, "--")+1:] {
		r.Stdout += "Id=" + name + "\n" + strings.ReplaceAll(f(name), " ", "\n") + "\n\n"
	}

	return r, nil
}

func TestJobsRuntimesAndExclusionsOfFakeSystemdAreNotRestarted(t *testing.T) {
	t.Parallel()
	root := fstest.MapFS{
		"etc/needrestart/needrestart.conf": {Data: []byte(`
			#$nrconf{blacklist_rc} = [ qr(^nginx) ];
			$nrconf{override_rc} = {
				# don't; really
				qr(^(wicd|ifup)@.+\.service) => 0,
				qr(^cron) => 0,
				qr(^tor(?!que)) => 0,
			};`)},
		"etc/needrestart/conf.d/site.conf": {Data: []byte(`
			$nrconf{override_rc}{qr(^cron)} = 1;
			$nrconf{override_rc}->{q(^pg)} = 0;
			push @{$nrconf{blacklist_rc}}, qr/^redis/;`)},
	}

	properties := map[string]string{"backup.service": "Type=oneshot", "run-u7.service": "Transient=yes"}
	var stale []string
	for name := range strings.FieldsSeq("backup cron docker getty@tty1 ifup@eth0 nginx pg redis run-u7 tor") {
		stale = append(stale, name+".service")
	}

	got, spared, err := splitRestartable(t.Context(), fakeSystemd(func(name string) string { return properties[name] }), root, stale)
	if err != nil || !slices.Equal(got, []string{"cron.service", "nginx.service"}) || len(spared) != len(stale)-2 {
		t.Errorf("restarts %v, and spares %v: %v", got, spared, err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`a(ssssuu) 1 "sleep:shutdown" "dump -psecret" "a \"backup\"" "block" 0 7`)
	f.Add("$nrconf{override_rc}{qr(^a(?=b))} = 0;")
	f.Fuzz(func(t *testing.T, text string) {
		for pattern := range parseNeedrestart(text) {
			compilePerl(pattern)
		}

		if blockers := parseBlockers(text); len(blockers) > 5 {
			t.Errorf("%d blockers from %q", len(blockers), text)
		}
	})
}
