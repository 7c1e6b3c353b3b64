package sitedir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/slicesx"
)

var (
	// repositoryVariable matches the environment variables that describe the site's own repository in a Git hook.
	repositoryVariable = pattern.Lazy(`^GIT_(DIR|WORK_TREE|COMMON_DIR|INDEX_FILE|OBJECT_DIRECTORY|` +
		`ALTERNATE_OBJECT_DIRECTORIES|QUARANTINE_PATH|NAMESPACE)=`)

	// networkVariable matches the environment variables that git needs to reach a public server.
	networkVariable = pattern.Lazy(`(?i)^(\w+_PROXY|GIT_SSL_CA(INFO|PATH)|SSL_CERT_(FILE|DIR)|GIT_EXEC_PATH|SYSTEMROOT)=`)
)

// repository is the only way in which this package runs git. Git must never look for a repository itself: a branch can
// contain the files of a bare one, whose configuration can name programs to run. No branch can contain a .git.
type repository struct {
	gitDir string
	top    string // of the working tree; "" if there is none
	dir    string // where git runs

	variables   []string // additional environment variables
	isAnonymous bool     // git sees neither the user's configuration nor their credentials
}

// findRepository returns the clone, worktree or submodule that contains dir, or nil. dir is a result of realPath.
func findRepository(ctx context.Context, dir string) (*repository, error) {
	top := dir
	for ; !isRepository(top); top = filepath.Dir(top) {
		if top == filepath.Dir(top) {
			return nil, nil
		}
	}

	// Git refuses another user's repository only if it wasn't named. At the top, .git is the first thing that it finds.
	if _, err := (repository{dir: top}).run(ctx, "", "rev-parse", "--git-dir"); err != nil {
		return nil, err
	}

	return &repository{gitDir: filepath.Join(top, ".git"), top: top, dir: dir}, nil
}

// isOwnershipError reports whether git has refused a repository because it belongs to another user.
func isOwnershipError(err error) bool {
	failed, ok := errors.AsType[*gitError](err)
	return ok && strings.Contains(string(failed.Stderr), "safe.directory")
}

// realPath returns the absolute path of a file, without links.
func realPath(name string) (string, error) {
	if filepath.IsAbs(name) {
		return filepath.EvalSymlinks(name)
	}

	current, err := os.Getwd()
	if err != nil {
		return "", err
	}

	// filepath.Join would resolve .. without regard to links.
	return filepath.EvalSymlinks(current + string(filepath.Separator) + name)
}

// isRepository reports whether dir is the top of a clone or of a submodule.
func isRepository(dir string) bool {
	return isFile(filepath.Join(dir, ".git")) || isFile(filepath.Join(dir, ".git", "HEAD"))
}

func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// in returns the same repository for running git in another directory.
func (r repository) in(dir string) repository {
	r.dir = dir
	return r
}

// run runs git with some input, and returns its output. If git fails, the error is a *gitError.
func (r repository) run(ctx context.Context, input string, args ...string) ([]byte, error) {
	// The user's own configuration may point into the checkout for these programs.
	options := []string{"--no-optional-locks", "-c", "core.hooksPath=" + os.DevNull, "-c", "core.fsmonitor="}
	if r.gitDir != "" {
		options = append(options, "--git-dir", r.gitDir)
	}

	if r.top != "" {
		options = append(options, "--work-tree", r.top)
	}

	cmd := exec.CommandContext(ctx, "git", append(options, args...)...)
	cmd.Dir = r.dir
	cmd.Env = r.environment()
	cmd.Stdin = strings.NewReader(input)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, &gitError{failed}
	}

	return out, err
}

// text is like run without input, and removes the white space around the output.
func (r repository) text(ctx context.Context, args ...string) (string, error) {
	out, err := r.run(ctx, "", args...)
	if err != nil {
		return "", fmt.Errorf("git %s: %w", args[0], err)
	}

	return strings.TrimSpace(string(out)), nil
}

func (r repository) environment() []string {
	variables := slices.DeleteFunc(os.Environ(), repositoryVariable().MatchString)
	if r.isAnonymous {
		// Without HOME, curl would look up the user's home directory to find .netrc.
		variables = slicesx.Filter(variables, networkVariable().MatchString)
		variables = append(variables, "HOME="+r.dir, "GIT_CONFIG_NOSYSTEM=1")
	}

	// With a relative entry, git would look for programs such as git-lfs in the checkout.
	absolute := slicesx.Filter(filepath.SplitList(os.Getenv("PATH")), filepath.IsAbs)
	variables = append(variables, "PATH="+strings.Join(absolute, string(filepath.ListSeparator)))
	return append(variables, r.variables...)
}

// gitError is a failed run of git.
type gitError struct{ *exec.ExitError }

// Error returns what git has printed, or else its exit status.
func (e *gitError) Error() string {
	if len(e.Stderr) == 0 {
		return e.ExitError.Error()
	}

	return gitMessage(string(e.Stderr))
}

// gitMessage returns git's error output as one line. It removes credentials and queries from URLs, because the user's
// configuration can add them.
func gitMessage(stderr string) string {
	stderr = regexp.MustCompile(`://\S*@`).ReplaceAllString(stderr, "://")
	stderr = regexp.MustCompile(`(://[^\s?]*)\?[^\s']*`).ReplaceAllString(stderr, "$1")
	return fmt.Sprintf("%.500s", strings.Join(strings.Fields(stderr), " "))
}

// splitNames splits the output of a Git command with -z.
func splitNames(out []byte) []string {
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 })
}
