package packages_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/sys"
)

var (
	_ resource.Watcher = (*packages.Type)(nil)
)

// debian is a machine on which apt and its database exist.
type debian struct{ packages.System }

func (debian) Locked(string) bool                           { return false }
func (debian) Confined() bool                               { return false }
func (debian) Lstat(string) (sys.Info, error)               { return sys.Info{Size: 1}, nil }
func (debian) OpenContent(string) (*os.File, string, error) { return nil, "", os.ErrNotExist }

// scripted answers commands by prefix and records them.
type scripted struct {
	debian
	answers map[string]sys.Result
	ran     []string
	// install, if it is set, answers the command that installs a package.
	install func() sys.Result
}

func (s *scripted) Run(_ context.Context, c sys.Command) (sys.Result, error) {
	line := strings.Join(c.Argv, " ")
	s.ran = append(s.ran, line)
	if s.install != nil && strings.Contains(line, "--no-remove") {
		return s.install(), nil
	}

	for prefix, r := range s.answers {
		if strings.HasPrefix(line, prefix) {
			return r, nil
		}
	}

	return sys.Result{ExitCode: 127, Stderr: "no response for " + line}, nil
}

func TestInvalidNamesAndWantsRunNothing(t *testing.T) {
	s := &scripted{}
	c := packages.New(s, packages.Options{})
	for _, id := range []string{
		"", "-x", "x-", "x y", "x;rm -rf /", "X", "x=1", "x/bookworm", "x*", "x:", "../x", strings.Repeat("x", 256),
	} {
		if _, err := c.Apply(t.Context(), id, nil); err == nil || !strings.Contains(err.Error(), "name of a package") {
			t.Errorf("Apply(%q) = %v", id, err)
		}
	}

	for want, text := range map[string]string{
		`{"version":"1 2"}`:                 "version of a package",
		`{"version":"1.*"}`:                 "version of a package",
		`{"version":"-1"}`:                  "version of a package",
		`{"version":"1","ensure":"latest"}`: "remove one of them",
		`{"repository":"-oX=y"}`:            "repository of a package",
		`{"repository":"/.*/"}`:             "repository of a package",
		`{"repository":"a,b"}`:              "repository of a package for apt",
		`{"ensure":"held"}`:                 "ensure",
		`{"installed":true}`:                `unknown attribute "installed"`,
	} {
		if _, err := c.Apply(t.Context(), "x", json.RawMessage(want)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Apply(%s) = %v, want %q", want, err, text)
		}
	}

	if len(s.ran) > 0 {
		t.Errorf("ran %v", s.ran)
	}

	for _, good := range []string{"g++", "libstdc++6", "0ad", "libc6:amd64", "python3.11"} {
		if _, err := c.Read(t.Context(), good); err == nil || strings.Contains(err.Error(), "name of a package") {
			t.Errorf("Read(%q) = %v", good, err)
		}
	}
}

func TestUnknownPackageUpdatesIndexOnce(t *testing.T) {
	s := &scripted{answers: map[string]sys.Result{
		"dpkg-query": {},
		"apt-cache":  {},
		"apt-get":    {},
	}}

	_, err := packages.New(s, packages.Options{}).Apply(t.Context(), "x", nil)
	if err == nil || !strings.Contains(err.Error(), "package x: it does not exist in the machine's package sources") {
		t.Errorf("Apply = %v", err)
	}

	all := strings.Join(s.ran, "\n")
	if strings.Count(all, " update") != 1 || strings.Contains(all, " install ") {
		t.Errorf("ran\n%s", all)
	}
}

func TestCommandLine(t *testing.T) {
	s := &scripted{answers: map[string]sys.Result{
		"dpkg-query":        {},
		"apt-cache madison": {Stdout: " x | 2.0 | file:/srv ./ Packages\n x | 1.0 | file:/srv ./ Packages\n"},
		"apt-get": {
			ExitCode: 100,
			Stdout:   "Reading...\n",
			Stderr:   "W: old\nE: Unable to fetch x\nE: Maybe run update?\n",
		},
	}}

	c := packages.New(s, packages.Options{LockWait: 90 * time.Second})
	_, err := c.Apply(t.Context(), "x", json.RawMessage(`{"version":"1.0"}`))
	if err == nil ||
		!strings.HasSuffix(err.Error(), "apt refuses the change: E: Unable to fetch x; E: Maybe run update?") {
		t.Errorf("Apply = %v", err)
	}

	last := s.ran[len(s.ran)-1]
	want := "apt-get -y -q -oDir::Cache::pkgcache= -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=90 -o " +
		"Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold -o APT::Get::AutomaticRemove=false --simulate " +
		"--allow-downgrades install -- x=1.0"
	if last != want {
		t.Errorf("ran %q\nwant %q", last, want)
	}

	_, err = c.Apply(t.Context(), "x", json.RawMessage(`{"version":"3.0"}`))
	if err == nil || !strings.Contains(err.Error(), "do not have version 3.0; they have 2.0, 1.0") {
		t.Errorf("Apply = %v", err)
	}
}

func TestUnavailableUnderRoot(t *testing.T) {
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	c := packages.New(m, packages.Options{})
	_, err1 := c.Apply(t.Context(), "x", nil)
	_, err2 := c.Read(t.Context(), "x")
	for _, err := range []error{err1, err2, c.Watch(t.Context(), []string{"x"}, func(string) {})} {
		if !errors.Is(err, resource.ErrUnavailable) {
			t.Errorf("error = %v, want ErrUnavailable", err)
		}
	}
}

func TestChangesRunOneAtATime(t *testing.T) {
	entered := make(chan struct{})
	leave := make(chan struct{})
	s := &blocking{entered: entered, leave: leave}
	c := packages.New(s, packages.Options{})
	first := make(chan error, 1)
	go func() {
		_, err := c.Apply(context.Background(), "x", nil)
		first <- err
	}()

	<-entered
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Apply(ctx, "y", nil); !errors.Is(err, context.Canceled) ||
		!strings.Contains(err.Error(), "another change of packages") {
		t.Errorf("second Apply = %v", err)
	}

	close(leave)
	<-first
}

// blocking answers that everything is installed once leave is closed.
type blocking struct {
	debian
	entered, leave chan struct{}
}

func (b *blocking) Run(context.Context, sys.Command) (sys.Result, error) {
	b.entered <- struct{}{}
	<-b.leave
	return sys.Result{Stdout: "x\tinstalled\t1\tall\t\tinstall\n"}, nil
}

func TestOnlyAnUnreachableMirrorIsAFailedDownload(t *testing.T) {
	listed := sys.Result{Stdout: " x | 1 | file:/srv ./ Packages\n"}
	down := sys.Result{ExitCode: 100, Stderr: "E: Failed to fetch http://mirror/x  503  Service Unavailable\n"}
	for name, c := range map[string]struct {
		index, update, install sys.Result
		want                   bool
	}{
		"the package can't be fetched": {index: listed, install: down, want: true},
		"the index can't be fetched":   {update: down, want: true},
		"the package doesn't exist":    {},
		"its script fails":             {index: listed, install: sys.Result{ExitCode: 100}},
	} {
		s := &scripted{
			answers: map[string]sys.Result{"dpkg-query": {}, "apt-cache": c.index, "apt-get": c.update},
			install: func() sys.Result { return c.install },
		}

		_, err := packages.New(s, packages.Options{}).Apply(t.Context(), "x", nil)
		if err == nil || resource.IsDownloadError(err) != c.want {
			t.Errorf("%s: Apply = %v, want an error for which IsDownloadError is %t", name, err, c.want)
		}
	}
}

func TestPackageThatWasAlreadyBrokenFailsNoOther(t *testing.T) {
	const (
		broken    = "old\thalf-configured\t1\tall\t\tinstall\n"
		installed = "x\tinstalled\t1\tall\t\tinstall\n"
		unpacked  = "x\tunpacked\t1\tall\t\tinstall\n"
	)

	for name, c := range map[string]struct {
		before, after string
		succeeds      bool
	}{
		"it is installed":           {broken, broken + installed, true},
		"it needs the broken one":   {broken, broken + unpacked, false},
		"it is not installed":       {broken, broken, false},
		"it is the broken one":      {unpacked, unpacked, false},
		"it has broken another one": {"", broken + installed, false},
		"something else has failed": {"", installed, false},
	} {
		s := &scripted{answers: map[string]sys.Result{
			"dpkg-query": {Stdout: c.before},
			"apt-cache":  {Stdout: " x | 1 | file:/srv ./ Packages\n"},
			"apt-get":    {},
		}}
		s.install = func() sys.Result {
			s.answers["dpkg-query"] = sys.Result{Stdout: c.after}
			return sys.Result{ExitCode: 100, Stderr: "E: Sub-process /usr/bin/dpkg returned an error code (1)\n"}
		}

		if _, err := packages.New(s, packages.Options{}).Apply(t.Context(), "x", nil); (err == nil) != c.succeeds {
			t.Errorf("%s: Apply = %v", name, err)
		}

		// Only the broken package itself may have a corrected version.
		if ran := strings.Join(s.ran, "\n"); strings.Contains(ran, " update") != (c.before == unpacked) {
			t.Errorf("%s: Apply ran\n%s", name, ran)
		}
	}
}
