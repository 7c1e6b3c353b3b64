package inventory

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/allow"
)

// Linux is the machine that this process runs on.
type Linux struct {
	Root       string // directory with the package databases and os-release; "" for /
	PluginDir  string
	Allow      allow.List // what the server may do
	Hypervisor string     // URI of the libvirt that the server may use, or ""
}

// Plugins implements Machine.
func (l Linux) Plugins() fs.FS { return os.DirFS(l.PluginDir) }

// Execute implements Machine. The program inherits only PATH and HOME from the agent's environment. It is stopped, with
// an error, if it prints more than wire.MaxDocument bytes.
func (Linux) Execute(ctx context.Context, argv []string) (sys.Result, error) {
	m, err := sys.New(sys.Options{})
	if err != nil {
		return sys.Result{}, err
	}

	defer m.Close()

	// Look the program up in the agent's own PATH, which may differ from the fixed one that m.Run searches.
	if path, err := exec.LookPath(argv[0]); err == nil && filepath.IsAbs(path) {
		argv = append([]string{filepath.Clean(path)}, argv[1:]...)
	}

	errTooMuchOutput := fmt.Errorf("%s printed more than %d MiB and was stopped", argv[0], wire.MaxDocument>>20)
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	r, err := m.Run(ctx, sys.Command{
		Argv:    argv,
		Limit:   wire.MaxDocument,
		OnLimit: stop,
		Env:     []string{"PATH=" + cmp.Or(os.Getenv("PATH"), sys.SearchPath), "HOME=" + cmp.Or(os.Getenv("HOME"), "/root")},
	})

	if r.Truncated {
		return r, errTooMuchOutput
	}

	return r, err
}

// PackagesStamp implements Machine.
func (l Linux) PackagesStamp() string {
	return l.stamp(append(pkgmgr.RPMFiles(), pkgmgr.DpkgStatus, pkgmgr.ApkInstalled, pkgmgr.PacmanLocal))
}

func (l Linux) stamp(paths []string) string {
	var stamp strings.Builder
	for _, path := range paths {
		// Skip SQLite's write-ahead log while it is empty, because even a query changes its time.
		if info, err := os.Stat(l.Root + path); err == nil && (info.Size() > 0 || !strings.HasSuffix(path, "-wal")) {
			fmt.Fprintln(&stamp, info.ModTime().UnixNano(), info.Size())
		}
	}

	return stamp.String()
}

// packageList has sorted versions, separated by spaces, by the package's name.
type packageList map[string]string

func (p packageList) add(name, version string) {
	if name != "" && version != "" {
		versions := append(strings.Fields(p[name]), version)
		slices.Sort(versions)
		p[name] = strings.Join(slices.Compact(versions), " ")
	}
}

// Packages implements Machine. It merges the packages of all package managers that have a database on the machine. The
// databases of dpkg, apk and pacman are read directly, and rpm is asked.
func (l Linux) Packages(ctx context.Context) (map[string]string, error) {
	all := packageList{}
	for _, db := range []struct{ path, name, version string }{
		{pkgmgr.DpkgStatus, "Package", "Version"},
		{pkgmgr.ApkInstalled, "P", "V"},
	} {
		err := l.readDatabase(db.path, func(fields map[string]string) { all.add(fields[db.name], fields[db.version]) })
		if err != nil {
			return nil, err
		}
	}

	entries, _ := os.ReadDir(l.Root + pkgmgr.PacmanLocal) // most machines have none
	for _, e := range entries {
		all.add(pkgmgr.CutVersion(e.Name()))
	}

	if l.stamp(pkgmgr.RPMFiles()) == "" { // there is no rpm database
		return all, nil
	}

	return all, l.addRPMs(ctx, all)
}

// addRPMs adds the packages that rpm lists to all, without the gpg-pubkey entries that stand for imported keys.
func (l Linux) addRPMs(ctx context.Context, all packageList) error {
	text, err := l.queryRPM(ctx, `%{NAME} %|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}\n`)
	for line := range strings.Lines(text) {
		if name, version, _ := strings.Cut(strings.TrimSpace(line), " "); name != "gpg-pubkey" {
			all.add(name, version)
		}
	}

	return err
}

// queryRPM lists all packages of rpm in a format. It is not an error if rpm is not installed.
func (l Linux) queryRPM(ctx context.Context, format string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()

	r, err := l.Execute(ctx, []string{"rpm", "--root", cmp.Or(l.Root, "/"), "-qa", "--qf", format})
	if errors.Is(err, fs.ErrNotExist) { // rpm was removed and left its database
		return "", nil
	}

	if err != nil {
		return "", fmt.Errorf("list the packages of rpm: %w", err)
	}

	if r.ExitCode != 0 {
		return "", fmt.Errorf("rpm -qa: exit status %d: %.200s", r.ExitCode, r.Stderr)
	}

	return r.Stdout, nil
}

// readStanzas calls each with the fields of the packages in a dpkg or apk database, which has one paragraph of
// KEY:VALUE lines per package. It skips packages that dpkg lists but has removed, even if their configuration files
// remain. The map is reused.
func readStanzas(r io.Reader, each func(fields map[string]string)) error {
	// An empty line ends a paragraph, so add one after the last.
	lines := bufio.NewScanner(io.MultiReader(r, strings.NewReader("\n\n")))
	lines.Buffer(nil, 1<<20)
	fields := map[string]string{}
	for lines.Scan() {
		key, value, _ := strings.Cut(lines.Text(), ":")
		if key != "" {
			if key[0] != ' ' { // otherwise the line continues a value
				fields[key] = strings.TrimSpace(value)
			}

			continue
		}

		status := fields["Status"]
		if len(fields) > 0 && !strings.HasSuffix(status, "config-files") && !strings.HasSuffix(status, "not-installed") {
			each(fields)
		}

		clear(fields)
	}

	return lines.Err()
}
