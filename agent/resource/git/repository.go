package git

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// maxOutput bounds what git prints, such as the list of files.
const maxOutput = 32 << 20

// repository runs git in a checkout or submodule, as its owner.
type repository struct {
	sys     *sys.Machine
	dir     string
	owner   sys.User
	as      *sys.Credential // nil: the agent's user
	env     []string
	options []string // before the subcommand
}

// open returns a repository that runs git in dir as the user owner, with that user's groups. An unprivileged agent runs
// git as itself, but the user must still exist.
func (c *Type) open(ctx context.Context, dir, owner string) (r repository, err error) {
	user, known, err := c.sys.LookupUser(ctx, owner)
	if err != nil {
		return repository{}, err
	}

	if !known || (user.GID < 0 && user.UID != os.Geteuid()) {
		return repository{}, fmt.Errorf("user %q does not exist on this machine; create it first or change owner", owner)
	}

	r = repository{sys: c.sys, dir: dir, owner: user}
	if c.sys.Unprivileged() {
		r.owner = sys.User{UID: os.Geteuid(), GID: -1, Home: os.Getenv("HOME")}
	}

	// r.as stays nil if the agent already runs as the owner.
	if r.owner.UID == os.Geteuid() {
		return r, nil
	}

	groups, err := c.sys.Groups()
	r.as = &sys.Credential{UID: uint32(user.UID), GID: uint32(user.GID)}
	for _, g := range groups {
		if slices.Contains(g.Members, user.Name) {
			r.as.Groups = append(r.as.Groups, uint32(g.GID))
		}
	}

	return r, err
}

// checkProtected returns an error if git would run as root with a configuration that others can change, since that can
// name programs.
func (r repository) checkProtected() error {
	if r.owner.UID != 0 {
		return nil
	}

	if err := r.checkPathsProtected(); err != nil {
		return fmt.Errorf("git does not run as root in %s; make one user the owner of the whole checkout: %w", r.dir, err)
	}

	return nil
}

func (r repository) checkPathsProtected() error {
	if err := r.sys.CheckProtected(r.dir); err != nil {
		return err
	}

	for _, name := range []string{".git", ".git/config"} {
		if _, err := r.sys.StatProtected(path.Join(r.dir, name)); err != nil && !isMissing(err) {
			return err
		}
	}

	return nil
}

// git runs a subcommand as the repository's owner, and returns its output without the final newline. Hooks are
// disabled, and so is the network unless connect has enabled it. A nonzero exit status is a *resource.ExitError, with
// credentials removed from its text.
func (r repository) git(ctx context.Context, args ...string) (string, error) {
	result, err := r.sys.Run(ctx, sys.Command{
		Argv: slices.Concat([]string{
			"git", "-c", "core.hooksPath=/dev/null", "-c", "core.fsmonitor=", "-c", "gc.autoDetach=false",
			"-c", "submodule.recurse=false", "-c", "user.name=muster-agent", "-c",
			"user.email=muster-agent@localhost",
		}, r.options, args),
		// GIT_OPTIONAL_LOCKS keeps read-only commands from writing the index. The ceiling keeps git from using a repository
		// in a parent directory.
		Env: append([]string{
			"HOME=" + r.owner.Home, "GIT_OPTIONAL_LOCKS=0", "GIT_TERMINAL_PROMPT=0", "GIT_ALLOW_PROTOCOL=none",
			"GIT_CEILING_DIRECTORIES=" + r.sys.HostPath(path.Dir(r.dir)),
		}, r.env...),
		Dir:   r.dir,
		As:    r.as,
		Limit: maxOutput,
		Grace: 5 * time.Second,
	})

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%w; the application needs the package git", err)
	case err != nil:
		return "", err
	case result.ExitCode != 0:
		return "", exitError(args[0], result)
	case result.Truncated:
		return "", fmt.Errorf("git %s printed more than %d MiB", args[0], maxOutput>>20)
	}

	return strings.TrimSuffix(result.Stdout, "\n"), nil
}

// exitError returns the error for a subcommand that has failed.
func exitError(subcommand string, result sys.Result) error {
	err := fmt.Errorf("git %s %w", subcommand, &resource.ExitError{
		Code:   result.ExitCode,
		Stderr: fmt.Sprintf("%.1000s", redact(result.Stderr)),
	})

	// Updating submodules both fetches and checks out, so only the message says which has failed.
	lacksSubmodule := strings.Contains(result.Stderr, "Failed to clone") ||
		strings.Contains(result.Stderr, "Unable to fetch")
	if subcommand == "ls-remote" || subcommand == "fetch" || lacksSubmodule {
		return resource.DownloadError(err)
	}

	return err
}

// lookup is like git, but returns "" and no error for exit status 1, by which the subcommand reports that it found
// nothing.
func (r repository) lookup(ctx context.Context, args ...string) (string, error) {
	out, err := r.git(ctx, args...)
	if exit := new(resource.ExitError); errors.As(err, &exit) && exit.Code == 1 {
		return "", nil
	}

	return out, err
}

// commitOf returns the id of the commit that a revision names, or "".
func (r repository) commitOf(ctx context.Context, revision string) (string, error) {
	return r.lookup(ctx, "rev-parse", "--quiet", "--verify", revision+"^{commit}")
}

// hasLocalCommits reports whether a revision has commits that did not come from the remote repository. A tagged commit
// counts as fetched, unless revision names branches, because the agent checks out tags without a branch.
func (r repository) hasLocalCommits(ctx context.Context, revision string) (bool, error) {
	args := []string{"rev-list", "-1", "--ignore-missing", revision, "--not", "--remotes", "--glob=refs/muster/*"}
	if revision != "--branches" && !strings.HasPrefix(revision, "refs/heads/") {
		args = append(args, "--tags")
	}

	out, err := r.git(ctx, append(args, "--")...)
	return out != "", err
}

// each runs subcommands until one fails.
func (r repository) each(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if _, err := r.git(ctx, args...); err != nil {
			return err
		}
	}

	return nil
}

// tool runs a program other than git in the directory, as its owner.
func (r repository) tool(ctx context.Context, argv ...string) error {
	result, err := r.sys.Run(ctx, sys.Command{Argv: argv, Dir: r.dir, As: r.as, Limit: 1000})
	if err != nil {
		return err
	}

	if result.ExitCode != 0 {
		return fmt.Errorf("%s %w", argv[0], &resource.ExitError{Code: result.ExitCode, Stderr: result.Stderr})
	}

	return nil
}

// Markers are files in .git that tell the next call what was interrupted.
const (
	cloning  = "muster-cloning"  // .git is the agent's, and incomplete
	fetching = "muster-fetching" // locks are stale
	writing  = "muster-writing"  // the files are between two commits
	removing = "muster-removing" // files are missing because the agent has deleted them
)

func (r repository) attr(perm uint32) sys.Attr {
	return sys.Attr{Perm: perm, UID: r.owner.UID, GID: r.owner.GID}
}

func (r repository) mark(marker string) error {
	return r.sys.WriteFile(path.Join(r.dir, ".git", marker), nil, r.attr(0o644))
}

func (r repository) unmark(markers ...string) error {
	for _, marker := range markers {
		if err := r.sys.Remove(path.Join(r.dir, ".git", marker)); err != nil && !isMissing(err) {
			return err
		}
	}

	return nil
}
