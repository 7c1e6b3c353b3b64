package health

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	web     = "web.service"
	enabled = "UnitFileState=enabled WantedBy=multi-user.target "
	running = enabled + "ActiveState=active SubState=running"
	failed  = enabled + "ActiveState=failed Result=exit-code ExecMainStatus=1"
	stopped = enabled + "ActiveState=inactive"
)

// phase is the state of a unit from some second on, as properties on one line. An active phase is a new run.
type phase struct {
	from       int
	properties string
}

// timeline is a Manager that plays the phases of one unit in virtual time. The tests in test/machine use systemd itself,
// but cannot wait for minutes.
type timeline struct {
	start  time.Time
	phases []phase
}

func (*timeline) Log(context.Context, string, time.Time) []string { return nil }

func (*timeline) Errors(context.Context, string, time.Time) []string { return nil }

func (*timeline) HasOnlyExited(context.Context, string, time.Time) bool { return false }

func (l *timeline) Units(_ context.Context, names []string) ([]Unit, error) {
	if len(names) == 0 {
		return nil, nil
	}

	var text string
	var started int64
	for _, p := range l.phases {
		at := time.Duration(p.from) * time.Second
		if at > time.Since(l.start) {
			break
		}

		changed := (time.Hour + at).Microseconds()
		if strings.Contains(p.properties, "=activ") {
			started = changed
		}

		text = fmt.Sprintf("Id=%s InactiveExitTimestampMonotonic=%d StateChangeTimestampMonotonic=%d %s",
			web, started, changed, p.properties)
	}

	return parseUnits(strings.ReplaceAll(text, " ", "\n"), time.Hour+time.Since(l.start)), nil
}

func play(t *testing.T, file string, phases ...phase) *Monitor {
	t.Helper()
	m, err := Open(&timeline{time.Now(), phases}, file)
	if err != nil {
		t.Fatal(err)
	}

	return m
}

// crashes returns the phases of a unit that is restarted count times.
func crashes(count, seconds int) (phases []phase) {
	for i := range count + 1 {
		phases = append(phases, phase{i * seconds, fmt.Sprint(running, " NRestarts=", i)})
	}

	return phases
}

// passesAfter returns a check whose output is different each time.
func passesAfter(seconds int) func(context.Context) error {
	start := time.Now()
	return func(context.Context) error {
		if elapsed := time.Since(start); elapsed < time.Duration(seconds)*time.Second {
			return fmt.Errorf("refused after %s", elapsed)
		}

		return nil
	}
}

func TestWaitEndsAsSoonAsTheVerdictIsCertain(t *testing.T) {
	t.Parallel()
	const starting = "ActiveState=activating SubState=start"
	for name, c := range map[string]struct {
		phases   []phase
		healthy  int // the second from which its check passes, or 0 if it has none
		hasPeers bool
		seconds  int
		problem  string
	}{
		"stays up":             {phases: []phase{{0, running}}, seconds: 10},
		"started earlier":      {phases: []phase{{-7, running}}, seconds: 3},
		"slow":                 {phases: []phase{{0, starting}, {200, running}}, seconds: 210},
		"queued":               {phases: []phase{{-999, stopped + " Job=7"}, {20, running}}, seconds: 30},
		"job":                  {phases: []phase{{0, stopped + " Type=oneshot"}}},
		"on demand":            {phases: []phase{{0, stopped + " TriggeredBy=web.socket"}}},
		"skipped":              {phases: []phase{{0, stopped + " Result=exec-condition"}}, healthy: 99},
		"slow check":           {phases: []phase{{0, running}}, healthy: 40, seconds: 40},
		"waits for a peer":     {phases: crashes(2, 3), hasPeers: true, seconds: 36},
		"fails":                {phases: []phase{{0, failed}}, problem: "has failed (exit status 1)"},
		"quits":                {phases: []phase{{0, running}, {9, stopped}}, seconds: 9, problem: "has stopped"},
		"passes and then dies": {phases: []phase{{0, running}, {5, stopped}}, healthy: 1, seconds: 5, problem: "has stopped"},
		"hangs":                {phases: []phase{{0, starting}}, seconds: 301, problem: "has not finished starting"},
		"crashes once":         {phases: crashes(1, 8), seconds: 8, problem: keepsRestarting},
		"loops beside a peer":  {phases: crashes(99, 8), hasPeers: true, seconds: 40, problem: keepsRestarting},
		"crashes while it starts": {
			phases:  []phase{{0, starting + " NRestarts=1"}, {50, starting + " NRestarts=1"}, {70, starting + " NRestarts=2"}},
			healthy: 1, seconds: 70, problem: keepsRestarting,
		},
		"long restart delay": {
			phases: []phase{{0, "ActiveState=activating SubState=auto-restart"}}, seconds: 11, problem: keepsRestarting,
		},
		"unhealthy": {phases: []phase{{0, running}}, healthy: 99, seconds: 60, problem: "was not healthy within 60 seconds"},
	} {
		synctest.Test(t, func(t *testing.T) {
			services := Services{web: {MustRun: true}}
			if c.healthy > 0 {
				services[web] = Service{MustRun: true, Check: passesAfter(c.healthy), Timeout: time.Minute}
			}

			if c.hasPeers {
				services["db.service"] = Service{}
			}

			start := time.Now()
			problems, err := play(t, "", c.phases...).Wait(t.Context(), services)
			problems = append(problems, Problem{})
			if err != nil || problems[0].Reason != c.problem || int(time.Since(start).Seconds()) != c.seconds {
				t.Errorf("%s: %v, %v after %s, want %q after %ds", name, problems[0], err, time.Since(start), c.problem, c.seconds)
			}
		})
	}
}

func TestTouchedUnitsDependOnTheirStateBeforeTheChange(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		phases                      []phase
		declared, undeclared, patch bool
	}{
		"untouched":      {phases: []phase{{-99, running}}},
		"failed earlier": {phases: []phase{{-99, failed}}},
		"looped earlier": {phases: []phase{{-1, running + " NRestarts=7"}, {1, running + " NRestarts=8"}}},
		"recycles":       {phases: []phase{{-5, running}, {1, running + " NRestarts=1"}}, declared: true},
		"transient":      {phases: []phase{{-99, running + " Transient=yes"}, {1, failed + " Transient=yes"}}},
		"restarted":      {[]phase{{-99, running}, {1, running}, {2, failed}}, true, true, true},
		"stopped":        {[]phase{{-99, running}, {1, stopped}}, true, false, true},
		"started":        {[]phase{{-99, stopped}, {1, running}}, true, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := play(t, "", c.phases...)
			if err := m.Begin(t.Context(), nil); err != nil {
				t.Fatal(err)
			}

			<-time.After(3 * time.Second)
			counts := func(declared Services, isPatch bool) bool {
				touched, _ := m.Touched(t.Context(), declared, isPatch)
				return len(touched) > 0
			}

			got := [3]bool{counts(Services{web: {MustRun: true}}, false), counts(nil, false), counts(nil, true)}
			if got != [3]bool{c.declared, c.undeclared, c.patch} {
				t.Errorf("%s: counts if declared, if undeclared, and for a patch: %v", name, got)
			}
		})
	}
}

func TestActiveUnitWithoutAProcessFailsOnlyIfItHasLostItsDaemon(t *testing.T) {
	t.Parallel()
	const exited = enabled + "ActiveState=active SubState=exited"
	for name, c := range map[string]struct {
		before, after string
		check         func(context.Context) error
		problems      int
	}{
		"daemon":           {running, exited, nil, 1},
		"never had one":    {exited, exited, nil, 0},
		"now a job":        {running, exited + " Type=oneshot", nil, 0},
		"passes its check": {running, exited, func(context.Context) error { return nil }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := play(t, "", phase{-99, c.before}, phase{1, c.after})
			services := Services{web: {MustRun: true, Check: c.check}}
			for attempt := range 2 {
				if err := m.Begin(t.Context(), services); err != nil {
					t.Fatal(err)
				}

				<-time.After(time.Second)
				problems, err := m.Wait(t.Context(), services)
				if err != nil || len(problems) != c.problems {
					t.Errorf("%s: attempt %d has the problems %v, %v", name, attempt, problems, err)
				}

				m.End("shop", services, problems)
			}
		})
	}
}

func TestBrokenUnitIsRememberedForItsOwnerUntilItPasses(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "health.json")
	m := play(t, file)
	m.End("shop", Services{web: {}}, []Problem{{Unit: web}})
	m.End("blog", Services{"blog.service": {}}, nil)
	if err := m.Save(); err != nil {
		t.Fatal(err)
	}

	m = play(t, file, phase{0, failed})
	own, _ := m.StillBroken(t.Context(), "shop")
	other, _ := m.StillBroken(t.Context(), "blog")
	m.End("blog", Services{web: {}}, nil)
	later, _ := m.StillBroken(t.Context(), "shop")
	if len(own) != 1 || len(other)+len(later) != 0 {
		t.Errorf("broken for the owner: %v, for another: %v, after it has passed: %v", own, other, later)
	}
}

func TestProbesReportTheThirdFailureInARowOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		phases  []phase
		healthy int
		timeout time.Duration
		want    string
	}{
		"two failures":  {[]phase{{-99, running}}, 60, 0, ""},
		"five failures": {[]phase{{-99, running}}, 150, 0, `2: "refused after 1m0s" 5: "" `},
		"slow start":    {[]phase{{-1, running}}, 150, 3 * time.Minute, ""},
		"stopped":       {[]phase{{-99, stopped}}, 999, 0, ""},
		"one crash":     {crashes(1, 30), 0, 0, ""},
		"slow loop":     {crashes(9, 50), 0, 0, `4: "web.service keeps restarting" `},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := play(t, "", c.phases...)
			services := Services{web: {MustRun: true, Check: passesAfter(c.healthy), Timeout: c.timeout}}
			got := ""
			for i := range 8 {
				if m.Probe(t.Context(), "web", services) {
					got += fmt.Sprintf("%d: %q ", i, m.Failure("web"))
				}

				<-time.After(Interval)
			}

			if got != c.want {
				t.Errorf("%s: the changes were %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestServiceWithASlowCheckIsABystander(t *testing.T) {
	for duration, want := range map[time.Duration]int{checkTimeout - time.Second: 1, time.Hour: 0} {
		synctest.Test(t, func(t *testing.T) {
			check := func(ctx context.Context) error {
				select {
				case <-time.After(duration):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}

			m := play(t, "", phase{0, running})
			declared := Services{web: {MustRun: true, Timeout: time.Minute, Check: check}}
			if err := m.Begin(t.Context(), declared); err != nil {
				t.Fatal(err)
			}

			if got := len(m.Bystanders(declared, nil)); got != want {
				t.Errorf("with a check of %s, there are %d bystanders, want %d", duration, got, want)
			}
		})
	}
}

func TestCrashesBeforeAPassedWaitAreNoDrift(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := play(t, "", crashes(2, 2)...)
		services := Services{web: {MustRun: true}, "peer.service": {}}
		if problems, err := m.Wait(t.Context(), services); len(problems) > 0 || err != nil {
			t.Fatal(problems, err)
		}

		for range maxFailures {
			m.Probe(t.Context(), "web", services)
		}

		if failure := m.Failure("web"); failure != "" {
			t.Error(failure)
		}
	})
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
		u := parseUnits(strings.ReplaceAll(properties+" ActiveState=inactive", " ", "\n"), 0)[0]
		if fails := !u.IsFleeting && u.problem(false) != ""; fails != want {
			t.Errorf("%s: a stopped unit fails the host: %t", properties, fails)
		}
	}
}

func FuzzParseUnits(f *testing.F) {
	f.Add("Id=a\nNRestarts=1\n\nJob=7")
	f.Fuzz(func(t *testing.T, text string) {
		for _, u := range parseUnits(text, 0) {
			if u.Name == "" {
				t.Errorf("a unit without a name from %q", text)
			}
		}
	})
}
