package repos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

const (
	directory = "/etc/apt/sources.list.d"
	sizeLimit = 1 << 20 // of a file written by others
)

// aptSources is the provider for apt. Each repository has its own file.
type aptSources struct {
	sys      System
	lockWait time.Duration
}

func file(id string) string { return path.Join(directory, safeName(id)+".sources") }

func (aptSources) file(id string) string            { return file(id) }
func (aptSources) format(s aptsource.Source) string { return s.String() }

func (aptSources) check(_ string, s aptsource.Source) error {
	if strings.Contains(s.Option(aptsource.SignedBy), "https:") {
		return errors.New("for apt, signed-by cannot be a URL; make the key a file of the application")
	}

	return checkOptions(s, pkgname.Apt, []string{
		aptsource.Architectures, aptsource.CheckValidUntil, aptsource.SignedBy, aptsource.Trusted,
	})
}

func (p aptSources) add(ctx context.Context, id string, source aptsource.Source) error {
	if err := p.sys.MkdirAll(directory); err != nil {
		return fmt.Errorf("make the directory of apt's sources: %w", err)
	}

	if err := p.trySource(ctx, id, source); err != nil {
		return err
	}

	if err := edits.From(ctx).SaveIfDrifted(p.sys, file(id)); err != nil {
		return err
	}

	return p.sys.WriteFile(file(id), render(source), readable)
}

func (p aptSources) remove(ctx context.Context, id string) error {
	if err := edits.From(ctx).SaveIfDrifted(p.sys, file(id)); err != nil {
		return err
	}

	return removeFile(p.sys, file(id))
}

// find implements provider by parsing the repository's .sources file. A file that holds several of the machine's own
// sources does not count as the repository, and a symbolic link is reported without being followed.
func (p aptSources) find(id string) (f sourceFile, exists bool, err error) {
	info, err := p.sys.Lstat(file(id))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return f, false, nil
	case err != nil:
		return f, false, err
	case info.Type == fs.ModeSymlink:
		return sourceFile{location: "(a link)"}, true, nil
	}

	reader, err := p.sys.Open(file(id))
	if err != nil {
		return f, false, err
	}

	defer reader.Close()

	text, err := io.ReadAll(io.LimitReader(reader, sizeLimit))
	if err != nil {
		return f, false, fmt.Errorf("read %s: %w", file(id), err)
	}

	f = parseFile(string(text))
	return f, !f.foreign, nil
}

// trySource tests a source before apt can see it, because a bad source breaks apt for all packages. It writes the
// source to a hidden file and fetches only its index. It first checks that the source does not conflict with the
// machine's other sources.
func (p aptSources) trySource(ctx context.Context, id string, source aptsource.Source) (err error) {
	hiddenFile := path.Join(directory, "."+path.Base(file(id))) // apt ignores hidden files
	if err := p.sys.WriteFile(hiddenFile, render(source), readable); err != nil {
		return err
	}

	defer func() { err = errors.Join(err, removeFile(p.sys, hiddenFile)) }()

	aptOptions := []string{"-o", "Dir::Etc::sourcelist=" + hiddenFile}
	if err := p.checkWithOthers(ctx, id, hiddenFile); err != nil {
		return err
	}

	// Read no other sources, keep their indexes, treat every fetch problem as an error, and write no caches.
	aptOptions = append(aptOptions, "-o", "Dir::Etc::sourceparts=/dev/null", "-o",
		"APT::Get::List-Cleanup=0", "-o", "APT::Update::Error-Mode=any",
		"-o", "Dir::Cache::pkgcache=", "-o", "Dir::Cache::srcpkgcache=")
	err = apt.Update(ctx, p.sys, p.lockWait, aptOptions...)
	switch {
	case err == nil:
		return nil
	case apt.IsAboutSignature(err.Error()):
		return fmt.Errorf("it is not added, because it is signed with another key than expected; "+
			"name the file of its key before the URL, as [signed-by=/etc/apt/keyrings/NAME.asc]: %w", err)
	}

	return fmt.Errorf("it is not added, because apt cannot use it: %w", resource.DownloadError(err))
}

// checkWithOthers returns an error if apt rejects the candidate file in place of a repository's current one, as it does
// if two sources disagree about a key.
func (p aptSources) checkWithOthers(ctx context.Context, id, candidate string) error {
	others, err := os.MkdirTemp("", "muster-sources-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(others)

	names, _ := filepath.Glob(directory + "/*") // the pattern is valid
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == file(id) }) {
		if err := os.Symlink(name, path.Join(others, path.Base(name))); err != nil {
			return err
		}
	}

	r, err := apt.Run(ctx, p.sys, "apt-get", "-o", "Dir::Etc::sourcelist="+candidate,
		"-o", "Dir::Etc::sourceparts="+others, "indextargets")
	if err == nil && r.ExitCode != 0 {
		return fmt.Errorf("apt cannot use it together with the machine's other sources: %s", apt.ErrorText(r))
	}

	return err
}

func (p aptSources) record(ctx context.Context, id string, copies resource.Copies) (resource.Original, error) {
	return files.New(p.sys, files.Options{}).Record(ctx, file(id), nil, copies)
}

// restore implements provider by restoring the repository's file like any other file. A file that holds several of the
// machine's own repositories stays, even in a purge.
func (p aptSources) restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	if f, _, err := p.find(id); err != nil || f.foreign {
		return resource.Plan{Effect: resource.Stays, Detail: "its file holds other repositories"}, err
	}

	return files.New(p.sys, files.Options{}).Restore(ctx, file(id), r)
}
