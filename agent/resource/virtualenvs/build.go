package virtualenvs

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxOutput is how many bytes of each output of a program are kept, from the beginning and the end.
const maxOutput = 4 << 10

// build has the inputs from which a virtualenv would be built now.
type build struct {
	*Type
	want         resourcetype.Virtualenv
	owner        sys.User
	as           *sys.Credential // nil: the agent's user
	requirements []string        // the requirements file, and the files that it includes
	record       record
}

// newBuild reads the inputs of a build. It changes nothing.
func (c *Type) newBuild(ctx context.Context, want resourcetype.Virtualenv) (*build, error) {
	// Spelling out a default must not cause a rebuild.
	want.Ensure = ""
	want.Owner = cmp.Or(want.Owner, "root")
	want.Python = cmp.Or(want.Python, "python3")
	attributes, err := json.Marshal(want)
	if err != nil {
		return nil, err
	}

	b := &build{Type: c, want: want, record: record{Attributes: fmt.Sprintf("%x", sha256.Sum256(attributes))}}
	if err := b.findOwner(ctx); err != nil {
		return nil, err
	}

	if b.requirements, b.record.Requirements, err = c.readRequirements(want.Requirements); err != nil {
		return nil, err
	}

	if err := b.checkProtected(); err != nil {
		return nil, fmt.Errorf("pip must not run as root with files that another user can change, so set owner: %w", err)
	}

	version, err := b.execute(ctx, sys.Command{Argv: []string{want.Python, "-V"}})
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s isn't installed: add its package, such as python3-venv", want.Python)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", want.Python, err)
	}

	b.record.Version, _, _ = strings.Cut(version, "\n")
	return b, nil
}

func (b *build) findOwner(ctx context.Context) error {
	if b.sys.Unprivileged() {
		b.owner = sys.User{UID: os.Geteuid(), GID: -1, Home: os.Getenv("HOME")}
		return nil
	}

	user, known, err := b.sys.LookupUser(ctx, b.want.Owner)
	if err != nil {
		return err
	}

	if !known || user.GID < 0 {
		return fmt.Errorf("user %q does not exist on this machine: create it first, or change owner", b.want.Owner)
	}

	b.owner = user
	if user.UID == os.Geteuid() {
		return nil
	}

	groups, err := b.sys.Groups()
	b.as = &sys.Credential{UID: uint32(user.UID), GID: uint32(user.GID)}
	for _, group := range groups {
		if slices.Contains(group.Members, user.Name) {
			b.as.Groups = append(b.as.Groups, uint32(group.GID))
		}
	}

	return err
}

// checkProtected returns an error if a user could choose what root runs. Installing a package runs its code.
func (b *build) checkProtected() error {
	if b.owner.UID != 0 {
		return nil
	}

	for _, name := range append([]string{b.want.Python}, b.requirements...) {
		if !path.IsAbs(name) {
			continue
		}

		if _, err := b.sys.StatProtected(name); err != nil && !isMissing(err) {
			return err
		}
	}

	return b.sys.CheckProtected(path.Dir(b.want.Path))
}

// execute runs a program as the owner, and returns its output. A nonzero exit status is a *resource.ExitError.
func (b *build) execute(ctx context.Context, command sys.Command) (string, error) {
	command.Env = append([]string{"HOME=" + b.owner.Home}, command.Env...)
	command.As = b.as
	command.Limit = maxOutput
	command.Grace = 5 * time.Second
	result, err := b.sys.Run(ctx, command)
	output := strings.TrimSpace(result.Stdout + result.Stderr)
	if err == nil && result.ExitCode != 0 {
		err = &resource.ExitError{Code: result.ExitCode, Stderr: output}
	}

	return output, err
}

// run builds the virtualenv at its path, which must be free.
func (b *build) run(ctx context.Context) error {
	if err := b.create(b.want.Path, b.owner); err != nil {
		return err
	}

	argv := []string{b.want.Python, "-I", "-m", "venv", b.sys.HostPath(b.want.Path)}
	if b.want.SystemPackages {
		argv = append(argv, "--system-site-packages")
	}

	output, err := b.execute(ctx, sys.Command{Argv: argv})
	switch {
	case err == nil:
	case strings.Contains(output, "ensurepip is not"), strings.Contains(output, "No module named"):
		return fmt.Errorf("%s can't create a virtualenv: add the package %s-venv", b.want.Python, path.Base(b.want.Python))
	default:
		return fmt.Errorf("%s -m venv: %w", b.want.Python, err)
	}

	if err := b.install(ctx); err != nil {
		return fmt.Errorf("pip: %w", err)
	}

	return b.finish()
}

func (b *build) install(ctx context.Context) error {
	if b.want.Requirements == "" && len(b.want.Packages) == 0 {
		return nil
	}

	// A cache in the owner's home directory would count as data, and keep the account from being removed.
	pip := sys.Command{
		Argv: []string{
			path.Join(b.want.Path, "bin/pip"), "install",
			"--quiet", "--no-input", "--no-cache-dir", "--disable-pip-version-check",
		},
		Env: sys.PublicProxyEnvironment(),
	}
	if b.as == nil {
		pip.Env = sys.ProxyEnvironment()
	}

	for name, value := range b.want.Environment {
		// Python would prefer the agent's https_proxy to a declared HTTPS_PROXY.
		pip.Env = slices.DeleteFunc(pip.Env, func(variable string) bool {
			return strings.HasPrefix(variable, strings.ToLower(name)+"=") && b.want.Environment[strings.ToLower(name)] == ""
		})
		pip.Env = append(pip.Env, name+"="+value)
	}

	if b.want.Requirements != "" {
		pip.Dir = path.Dir(b.want.Requirements)
		pip.Argv = append(pip.Argv, "--requirement", b.sys.HostPath(b.want.Requirements))
	}

	pip.Argv = slices.Concat(pip.Argv, []string{"--"}, b.want.Packages)
	output, err := b.execute(ctx, pip)

	// pip ends with the same error for an index that is down as for a package that doesn't exist.
	if strings.Contains(output, "Retrying (Retry(total=0") || strings.Contains(output, "ReadTimeoutError") {
		return resource.DownloadError(err)
	}

	return err
}

// finish records that the build is complete.
func (b *build) finish() error {
	file, err := b.sys.Open(path.Join(b.want.Path, recordName))
	if err != nil {
		return err
	}
	defer file.Close()

	// pip syncs nothing, so a power failure could otherwise leave empty files in a virtualenv that passes its check.
	if err := unix.Syncfs(int(file.Fd())); err != nil {
		return fmt.Errorf("sync the file system: %w", err)
	}

	if b.record.Distributions, err = b.listDistributions(b.want.Path); err != nil {
		return err
	}

	b.record.ID = rand.Text()
	return b.writeRecord(b.want.Path, b.record)
}
