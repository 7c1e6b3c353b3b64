package system

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	sudoersDir  = "/etc/sudoers.d"
	sudoersMain = "/etc/sudoers"
	notIncluded = sudoersMain + ` lacks the line "@includedir ` + sudoersDir + `"`
)

type sudoers struct{ machine }

func sudoersTriggers(string) []string { return []string{sudoersMain} }

func sudoersPart(id string) textfile.Part {
	return textfile.Part{Path: path.Join(sudoersDir, fileName(id))}
}

func (k sudoers) Parts(_ context.Context, id string, _ *resourcetype.Sudoers) ([]textfile.Part, error) {
	return []textfile.Part{sudoersPart(id)}, nil
}

func (k sudoers) Read(_ context.Context, id string) (resource.State, error) {
	f, err := k.Get(sudoersPart(id))
	return resource.State{"present": f.Exists}, err
}

// policy returns the lines of the main file, and the index of the one that includes the directory, or -1.
func (k sudoers) policy() (lines []string, include int, err error) {
	lines, err = k.Lines(textfile.AllLines(sudoersMain))
	if err != nil {
		return nil, -1, err
	}

	if len(lines) == 0 {
		lines, err = k.Lines(textfile.AllLines("/usr" + sudoersMain)) // SUSE
	}

	return lines, slices.IndexFunc(lines, func(line string) bool {
		f := strings.Fields(line)
		return len(f) > 1 && (f[0] == "@includedir" || f[0] == "#includedir") &&
			path.Clean(strings.Trim(f[1], `"`)) == sudoersDir
	}), err
}

// Verify implements textfile.Verifier by running visudo on the rules alone. Rules that include other files are left to
// verifyTogether, because an earlier step may write those files, and because visudo's errors would let a dry run read
// any file.
func (k sudoers) Verify(ctx context.Context, a *resourcetype.Sudoers) error {
	if a.Ensure == resource.Absent || strings.Contains(a.Content, "@include") || strings.Contains(a.Content, "#include") {
		return nil
	}

	_, err := k.Run(ctx, sys.Command{Argv: []string{"visudo", "-c", "-f", "-"}, Stdin: []byte(a.Content + "\n")})
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("add the package sudo to the application: %w", err)
	}

	return err
}

// verifyTogether runs visudo on the whole policy as it would be with the file candidate in place of
// /etc/sudoers.d/name. Rules that are valid alone can conflict with other files. It checks a copy of the main file in
// which the includedir line is replaced by one include for each file.
func (k sudoers) verifyTogether(ctx context.Context, name, candidate string) error {
	lines, include, err := k.policy()
	if err != nil {
		return err
	}

	if include < 0 {
		return errors.New(notIncluded)
	}

	names, err := k.Machine.ReadDir(sudoersDir)
	if sys.UnlessMissing(err) != nil {
		return err
	}

	lines[include] = ""

	// sudo reads the files in sorted order. name may not exist yet, so it is added.
	for _, other := range slices.Compact(slices.Sorted(slices.Values(append(names, name)))) {
		file := candidate
		if other != name {
			file = path.Join(sudoersDir, other)
			info, err := os.Stat(file)
			if sys.UnlessMissing(err) != nil {
				return err
			}

			if err != nil || !info.Mode().IsRegular() || strings.Contains(other, ".") || strings.HasSuffix(other, "~") {
				continue // as sudo does
			}
		}

		lines[include] += "#include " + strings.ReplaceAll(file, " ", `\ `) + "\n"
	}

	return k.WithCandidate(ctx, sudoersMain, []byte(strings.Join(lines, "\n")+"\n"),
		func(ctx context.Context, policy string) error {
			if err := k.run(ctx, "visudo", "-c", "-f", policy); err != nil {
				return fmt.Errorf("together with the other rules of the machine, %w", err)
			}

			return nil
		})
}

// Plan implements textfile.Kind. The rules are a file in /etc/sudoers.d, which works only if the main file includes
// that directory. visudo must accept the whole policy before the file is written.
func (k sudoers) Plan(ctx context.Context, id string, a *resourcetype.Sudoers) (resource.Diff, func() error, error) {
	p := sudoersPart(id)
	f, err := k.Get(p)
	d := textfile.Presence(a.Ensure, f.Exists)
	if err != nil || a.Ensure == resource.Absent {
		return d, func() error { return k.Put(ctx, p, textfile.File{}) }, err
	}

	wanted := rootFile(strings.TrimSuffix(a.Content, "\n")+"\n", 0o440)
	_, include, err := k.policy()
	switch {
	case include < 0:
		return textfile.Ineffective(notIncluded), func() error { return errors.New(notIncluded) }, err
	case f.Exists && string(f.Data) != string(wanted.Data):
		d.Add("content", a.Content, textfile.Clip(string(f.Data)))
	case f.Exists:
		d = compareFile(p, f, wanted)
	}

	p.Validate = func(ctx context.Context, candidate string) error {
		return k.verifyTogether(ctx, fileName(id), candidate)
	}
	return d, func() error { return k.Put(ctx, p, wanted) }, err
}
