package updates

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/sys"
)

// fakeSystemd returns the properties of a unit, on one line.
type fakeSystemd func(name string) string

func (f fakeSystemd) Run(_ context.Context, c sys.Command) (r sys.Result, err error) {
	for _, name := range c.Argv[slices.Index(c.Argv, "--")+1:] {
		if name != "*.socket" && name != "*.mount" {
			name = strings.Replace(name, "*", "web", 1)
			r.Stdout += "Id=" + name + "\n" + strings.ReplaceAll(f(name), " ", "\n") + "\n\n"
		}
	}

	return r, nil
}

const (
	enabled = "UnitFileState=enabled WantedBy=multi-user.target "
	running = enabled + "ActiveState=active InvocationID=first"
	started = enabled + "ActiveState=active InvocationID=second"
	failed  = enabled + "ActiveState=failed Result=exit-code"
)

func TestServiceOfFakeSystemdMustWorkAfterATurn(t *testing.T) {
	t.Parallel()
	stays := func(state string) func(int) string { return func(int) string { return state } }
	changes := func(first string, seconds int, then string) func(int) string {
		return func(elapsed int) string { return map[bool]string{true: first, false: then}[elapsed < seconds] }
	}

	crashes := func(elapsed int) string {
		return fmt.Sprintf("ActiveState=active InvocationID=%d NRestarts=%[1]d", (elapsed+4)/8)
	}

	for name, c := range map[string]struct {
		before string
		after  func(seconds int) string
		want   string
	}{
		"untouched":       {running, changes(running, 1, failed), ""},
		"restarted":       {running, stays(started), ""},
		"slow":            {running, changes("ActiveState=activating", 200, started), ""},
		"failed earlier":  {failed, stays(failed), ""},
		"job":             {running + " Transient=yes", stays(failed), ""},
		"on demand":       {running, stays(enabled + "ActiveState=inactive TriggeredBy=web.socket"), ""},
		"started by hand": {running, stays("UnitFileState=disabled ActiveState=inactive"), ""},
		"failed":          {running, stays(failed), "web.service has failed (exit-code)"},
		"exits soon":      {running, changes(started, 3, failed), "has failed"},
		"stopped":         {running, stays(enabled + "ActiveState=inactive"), "has stopped"},
		"hangs":           {running, stays("ActiveState=activating"), "has not finished starting"},
		"crash loop":      {running, crashes, "keeps restarting"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := openServices(fakeSystemd(func(string) string { return c.before }), "")
			if err := s.begin(t.Context(), "order", ""); err != nil {
				t.Fatal(err)
			}

			start := time.Now()
			s.runner = fakeSystemd(func(string) string { return c.after(int(time.Since(start).Seconds())) })
			if err := s.verify(t.Context()); (err != nil) != (c.want != "") || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: verify = %v, want %q", name, err, c.want)
			}
		})
	}
}

func TestSocketsAndMountsOfTheBootMustComeBack(t *testing.T) {
	t.Parallel()
	const fstab = "Id=srv.mount InvocationID=1 UnitFileState=generated "
	for properties, want := range map[string]bool{
		"Id=ssh.socket UnitFileState=enabled WantedBy=sockets.target": true,
		"Id=ssh.socket UnitFileState=disabled":                        false,
		fstab + "WantedBy=remote-fs.target":                           true,
		fstab + "RequiredBy=backup.service":                           false,
		"Id=run-netns-1.mount InvocationID=1":                         false,
	} {
		u := parseUnits(strings.ReplaceAll(properties+" ActiveState=inactive", " ", "\n"))[0]
		if fails := u.isWorthChecking() && u.problem() != ""; fails != want {
			t.Errorf("%s: a stopped unit fails the host: %t", properties, fails)
		}
	}
}

func TestBrokenServiceOfFakeSystemdFailsEachTurnUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "updates.json")
	synctest.Test(t, func(t *testing.T) {
		open := func(state string) *services {
			return openServices(fakeSystemd(func(string) string { return state }), file)
		}

		for i, turn := range [][2]string{{running, failed}, {failed, failed}, {failed, started}} {
			if err := open(turn[0]).begin(t.Context(), fmt.Sprint(i), ""); err != nil {
				t.Fatal(err)
			}

			err := open(turn[1]).verify(t.Context())
			broken, _ := open(failed).stillBroken(t.Context())
			if fails := turn[1] == failed; (err != nil) != fails || (len(broken) > 0) != fails {
				t.Errorf("turn %d: verify = %v, and %v are broken", i, err, broken)
			}
		}
	})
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
	f.Add("Id=a\nNRestarts=1\n\n$nrconf{override_rc}{qr(^a(?=b))} = 0;")
	f.Fuzz(func(t *testing.T, text string) {
		for pattern := range parseNeedrestart(text) {
			compilePerl(pattern)
		}

		for _, u := range parseUnits(text) {
			if u.name == "" {
				t.Errorf("a unit without a name from %q", text)
			}
		}

		if blockers := parseBlockers(text); len(blockers) > 5 {
			t.Errorf("%d blockers from %q", len(blockers), text)
		}
	})
}
